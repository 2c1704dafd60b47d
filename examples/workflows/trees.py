"""Grow boosted trees on the site's images, as a table with a column for each pixel."""

import digits

import fedjob

fedjob.init()
config = fedjob.get_config()
images, labels = digits.load()
_, parts = digits.split(labels, len(config["sites"]), config["workflow"]["seed"], alpha=0.3)
own = parts[config["sites"].index(config["site"])]
held_out, training = own[::5], [row for at, row in enumerate(own) if at % 5]

pixels, labels = images.numpy(), labels.numpy()
fedjob.train_trees(pixels[training], labels[training], validation=(pixels[held_out], labels[held_out]))
