"""A company's compounds as fingerprints, split by scaffold."""

from pathlib import Path

import numpy as np
import pandas as pd
import torch
from rdkit import Chem
from rdkit.Chem.rdFingerprintGenerator import GetMorganGenerator
from rdkit.Chem.Scaffolds.MurckoScaffold import MurckoScaffoldSmiles

import fedjob

BITS = 2048
FOLDS = 5


def load(directory, company, seed):
    """Return the fingerprints [compounds, BITS] and values [compounds, assays] for training, and those for testing."""
    path = Path(directory, f"{company}.csv")
    table = pd.read_csv(path)
    molecules = [parse(smiles) for smiles in table.pop("smiles")]
    if table.empty or not all(map(pd.api.types.is_numeric_dtype, table.dtypes)):
        raise ValueError(f'{path.name}: beside "smiles", expected numbers or empty cells in a column for each assay')
    x = fingerprints(molecules)
    y = torch.tensor(table.to_numpy(np.float32))  # NaN: not measured

    # A scaffold has the same fold at every company, so none trains the trunk on another's test scaffolds.
    test = fedjob.fold([scaffold(molecule) for molecule in molecules], FOLDS) == seed % FOLDS
    for assay in table:
        if min(table[assay][test].nunique(), table[assay][~test].nunique()) < 2:
            raise ValueError(f"{path.name}: an assay needs two different values for training, and two for testing")
    return (x[~test], y[~test]), (x[test], y[test])


def parse(smiles):
    molecule = Chem.MolFromSmiles(smiles) if isinstance(smiles, str) else None
    if molecule is None:
        # Without the structure, because a policy may let error messages leave the site.
        raise ValueError('the column "smiles" has an empty or invalid value; RDKit names an invalid one in the log')
    return molecule


def fingerprints(molecules):
    """Return log(1 + count) of the Morgan substructures of radius 2."""
    generator = GetMorganGenerator(radius=2, fpSize=BITS)
    counts = np.array([generator.GetCountFingerprintAsNumPy(molecule) for molecule in molecules], dtype=np.float32)
    return torch.from_numpy(counts).log1p()


def scaffold(molecule):
    """Return the Bemis-Murcko scaffold. A molecule without a ring has none, and stands for itself."""
    return MurckoScaffoldSmiles(mol=molecule) or Chem.MolToSmiles(molecule, isomericSmiles=False)
