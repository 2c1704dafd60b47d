"""Who asks for a job: a user of the hub, and tokens by issuers that a site trusts."""

from typing import Annotated

from pydantic import Field

from fedjob.api.limits import JWKS_CHARACTERS, TOKEN_CHARACTERS
from fedjob.api.v1alpha1.fields import DnsLabel, Part

Username = Annotated[
    str, Field(min_length=1, max_length=512, pattern=r"^[^\x00-\x1f\x7f]+$", title="text without control characters")
]
# Without a pattern, as the API server would quote a token that does not match it.
Token = Annotated[str, Field(min_length=1, max_length=TOKEN_CHARACTERS.value, title="text")]


class Issuer(Part):
    """An OpenID Connect provider or a person's key, whose tokens the site accepts."""

    name: DnsLabel = Field(description="Name that rules use in from.issuers.")
    issuer: str = Field(
        min_length=1, max_length=512, title="text", description="Exact value of the claim iss in its tokens."
    )
    audience: str = Field(
        min_length=1,
        max_length=512,
        title="text",
        description="Value that the claim aud must contain, such as the client ID of fedjob at the provider.",
    )
    jwks: str = Field(
        min_length=1,
        max_length=JWKS_CHARACTERS.value,
        title="text",
        description="Its public keys, as the JSON text of a JSON Web Key Set. The site never fetches keys. Removing "
        "a key stops the jobs that it has signed.",
    )
    username_claim: str = Field(
        default="sub",
        min_length=1,
        max_length=256,
        title="text",
        description="Claim with the submitter's name. With email, a token is refused if it has the claim "
        "email_verified or xms_edov with a value other than true. For Microsoft Entra ID, use oid.",
    )


class Signer(Part):
    """The person whose token the site has verified."""

    name: Username = Field(description="Name in the token.")
    issuer: DnsLabel = Field(description="Name of the issuer in the site's policy.")
