"""The work of a site in both frameworks: a round of examples/mnist, whose net.py and data.py are copied here."""

import time

import data
import net
import torch
from telling import mark

SEED, ALPHA, EPOCHS, LR = 0, 0.3, 2, 0.1

torch.set_num_threads(1)


def initial_model():
    torch.manual_seed(SEED)
    return net.Net()


def load(sites):
    """Return the images and digits of the test set, and a function that returns those of a site."""
    began = time.thread_time()
    images, digits = data.load()
    test, parts = data.split(digits, sites, SEED, ALPHA)
    images, digits = torch.from_numpy(images), torch.from_numpy(digits)
    mark("loaded", "any", 0, time.thread_time() - began)
    return (images[test], digits[test]), lambda site: (images[parts[site]], digits[parts[site]])


def work(model, test, part, site, number):
    """Score the global model, train it in place, and return the metrics. site, number: counted from 0."""
    mark("received", site, number, time.process_time())
    began = time.thread_time()
    accuracy = net.accuracy(model, *test)
    loss = net.train(model, *part, epochs=EPOCHS, lr=LR, seed=(SEED, site, number))
    mark("trained", site, number, time.thread_time() - began)
    return {"accuracy": accuracy, "loss": loss}
