"""The script of every site: a text classifier, whose Trainer `fedjob.patch` runs round by round.

By default it trains a tiny BERT from scratch, which needs no download. To fine-tune a pretrained model:

    fedjob run job.yaml --set trainer.env.MODEL=distilbert/distilbert-base-uncased

Pods cannot reach the Hugging Face Hub: there, MODEL is a folder on the site's volume, such as $FEDJOB_DATA/model.
"""

import os
import tempfile

import data
import transformers

import fedjob

MODEL = os.path.expandvars(os.environ.get("MODEL", ""))
LR = float(os.environ.get("LR", "5e-5" if MODEL else "2e-3"))
STEPS = int(os.environ.get("STEPS", "20"))  # in each round


def new_model():
    """Return the model and its tokenizer."""
    labels = {"num_labels": len(data.CLASSES), "id2label": dict(enumerate(data.CLASSES))}
    if MODEL:
        model = transformers.AutoModelForSequenceClassification.from_pretrained(MODEL, **labels)
        return model, transformers.AutoTokenizer.from_pretrained(MODEL)
    tokenizer = transformers.ByT5Tokenizer()  # one token for each byte
    sizes = {"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.BertConfig(vocab_size=len(tokenizer), initializer_range=0.1, **sizes, **labels)
    return transformers.BertForSequenceClassification(config), tokenizer


def encode(pairs, tokenizer):
    return [{**tokenizer(text, truncation=True, max_length=128), "labels": label} for text, label in pairs]


def accuracy(output):
    return {"accuracy": (output.predictions.argmax(axis=-1) == output.label_ids).mean()}


def main():
    train_pairs, test_pairs = data.load()
    seed = fedjob.get_seed() % 2**32  # workflow.seed of the job
    transformers.set_seed(seed)
    model, tokenizer = new_model()
    arguments = transformers.TrainingArguments(
        output_dir=tempfile.gettempdir(),  # nothing is saved there
        max_steps=STEPS,
        learning_rate=LR,
        seed=seed,  # for shuffling and dropout
        per_device_train_batch_size=16,
        per_device_eval_batch_size=64,
        dataloader_pin_memory=False,  # batches of text are small
        logging_steps=10,  # logged values go to the report and to trackers
        save_strategy="no",  # the job keeps the global model
        report_to="none",
        disable_tqdm=True,
    )
    trainer = transformers.Trainer(
        model,
        arguments,
        train_dataset=encode(train_pairs, tokenizer),
        eval_dataset=encode(test_pairs, tokenizer),
        processing_class=tokenizer,
        compute_metrics=accuracy,
    )

    fedjob.patch(trainer)
    while fedjob.is_running():
        trainer.evaluate()  # scores the global model
        trainer.train()  # trains it, and sends the result


if __name__ == "__main__":
    main()
