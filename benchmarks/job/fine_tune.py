"""Client that fine-tunes the last block of distilgpt2 on its site's kind of text.

Usage: fine_tune.py SEED STEPS SECONDS. A pause extends each round's training to SECONDS, which leaves the cores to the
exchange, as a GPU would.

The sites have Python's language reference, Python's source code, and the licenses that Debian ships.
"""

import inspect
import sys
import time
from pathlib import Path
from pydoc_data.topics import topics

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

import fedjob

MODEL = "distilbert/distilgpt2"
TRAINED = "transformer.h.5."
TOKENS, BATCH, HELD_OUT, LEARNING_RATE = 64, 2, 16, 2e-4


def read_texts():
    """Return the text of each site."""
    licenses = sorted(path for path in Path("/usr/share/common-licenses").iterdir() if not path.is_symlink())
    return {
        "site-01": " ".join(" ".join(topics.values()).split()),
        "site-02": Path(inspect.__file__).read_text(encoding="utf-8"),
        "site-03": " ".join(" ".join(path.read_text(encoding="utf-8") for path in licenses).split()),
    }


def split_text(text):
    """Return the sequences [n, TOKENS] to train on, and those that are held out."""
    tokens = AutoTokenizer.from_pretrained(MODEL)(text[:120_000], return_tensors="pt", verbose=False).input_ids[0]
    sequences = tokens.unfold(0, TOKENS, TOKENS)
    shuffled = sequences[torch.randperm(len(sequences), generator=torch.Generator().manual_seed(0))]
    return shuffled[HELD_OUT:], shuffled[:HELD_OUT]


def main(seed, steps, seconds):
    from telling import mark

    torch.set_num_threads(1)
    site = fedjob.get_site_name()
    sequences, _ = split_text(read_texts()[site])
    model = AutoModelForCausalLM.from_pretrained(MODEL).train()
    for name, parameter in model.named_parameters():
        parameter.requires_grad = name.startswith(TRAINED)
    trained = {name: each for name, each in model.named_parameters() if each.requires_grad}
    optimizer = torch.optim.AdamW(trained.values(), lr=LEARNING_RATE)

    fedjob.init(trained)
    while fedjob.is_running():
        received = fedjob.receive(into=trained)
        mark("received", site, received.current_round)
        ends_at = time.monotonic() + seconds
        if received.keep is not None:
            optimizer.load_state_dict(received.keep)
        torch.manual_seed(1000 * seed + received.current_round)
        for batch in sequences[torch.randint(len(sequences), (steps, BATCH))]:
            optimizer.zero_grad()
            model(batch, labels=batch).loss.backward()
            optimizer.step()
        time.sleep(max(ends_at - time.monotonic(), 0))
        mark("sending", site, received.current_round)
        fedjob.send(fedjob.FLModel(params=trained, keep=optimizer.state_dict(), meta={"num_examples": steps * BATCH}))
        mark("sent", site, received.current_round)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
