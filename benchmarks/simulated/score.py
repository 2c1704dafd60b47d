"""Print the accuracy of a final model on the test images: `python score.py FILE`."""

import sys

import data
import net
import task
import torch

images, digits = map(torch.from_numpy, data.load())
test, _ = data.split(digits.numpy(), 1, task.SEED, task.ALPHA)
model = net.Net()
model.load_state_dict(torch.load(sys.argv[1]))  # which also reads safetensors
print(net.accuracy(model, images[test], digits[test]))
