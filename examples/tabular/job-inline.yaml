# job.yaml with its scripts inline. `trainer.command` defaults to `python train.py`.
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: tumours-inline}
spec:
  workflow: {type: FedAvg, rounds: 12}
  privacy: {secureAggregation: Masks}
  sites:
    - name: cancer-centre
    - name: general-hospital
    - name: screening-clinic
  trainer:
    files:
      data.py: |
        """569 breast tumours (Wisconsin, 30 measurements of cell nuclei each) and their split between three hospitals.

        The data come with scikit-learn. In a real federation, each hospital reads its own table here.
        """

        import numpy as np
        from sklearn.datasets import load_breast_cancer

        TEST_PATIENTS = 190
        # Each hospital's share of the benign and of the malignant tumours, sorted by hospital.
        SHARES = {
            "cancer-centre": (0.05, 0.85),  # mostly referred patients
            "general-hospital": (0.15, 0.10),  # small
            "screening-clinic": (0.80, 0.05),  # mostly healthy patients
        }


        def load():
            """Return the measurements, float64 [569, 30], and 1 for each malignant tumour, int64 [569]."""
            measurements, benign = load_breast_cancer(return_X_y=True)
            return measurements, 1 - benign


        def split(malignant, seed):
            """Return the rows of the test patients and a dict with the rows of each hospital, without overlap."""
            rng = np.random.default_rng(seed)
            test, train = np.split(rng.permutation(len(malignant)), [TEST_PATIENTS])
            dealt = []
            for kind in (0, 1):
                rows = train[malignant[train] == kind]
                cuts = np.cumsum([shares[kind] for shares in SHARES.values()])[:-1] * len(rows)
                dealt.append(np.split(rows, cuts.astype(int)))
            return test, {name: np.concatenate(rows) for name, *rows in zip(SHARES, *dealt, strict=True)}
      model.py: |
        """Logistic regression with scikit-learn, its parameters as a dict of numpy arrays.

        coef [1, 30] and intercept [1] are scikit-learn's. mean [30] and square [30] are the means of the
        measurements and of their squares, used to standardise them. Averaged over hospitals by number of patients,
        they are the means over all patients.
        """

        import numpy as np
        from sklearn.linear_model import SGDClassifier


        def initial():
            """Return zero weights, with means that leave the measurements as they are."""
            return {"coef": np.zeros((1, 30)), "intercept": np.zeros(1), "mean": np.zeros(30), "square": np.ones(30)}


        def measure(params, measurements):
            """Return the parameters with the means of these measurements and of their squares."""
            return {**params, "mean": measurements.mean(axis=0), "square": (measurements**2).mean(axis=0)}


        def train(params, measurements, malignant, *, epochs, seed):
            """Return the parameters after `epochs` of stochastic gradient descent. The same seed gives the same bytes."""
            classifier = SGDClassifier(
                loss="log_loss",
                learning_rate="constant",
                eta0=0.01,
                alpha=0.001,
                max_iter=epochs,
                tol=None,
                random_state=seed,
            )
            # Copy, as scikit-learn trains its initial weights in place and `params` is the model received.
            classifier.fit(
                standardise(params, measurements),
                malignant,
                coef_init=params["coef"].copy(),
                intercept_init=params["intercept"].copy(),
            )
            return {**params, "coef": classifier.coef_, "intercept": classifier.intercept_}


        def accuracy(params, measurements, malignant):
            """Return the accuracy of the model, 0 to 1."""
            scores = standardise(params, measurements) @ params["coef"][0] + params["intercept"]
            return float(((scores > 0) == malignant).mean())


        def standardise(params, measurements):
            """Return the measurements scaled to mean 0 and deviation 1 over the patients behind the model's means."""
            deviation = np.sqrt(params["square"] - params["mean"] ** 2)
            return (measurements - params["mean"]) / deviation
      train.py: |
        """The script that runs at every hospital. The model is a dict of numpy arrays, without torch."""

        import data
        import model

        import fedjob

        local_epochs = 5  # epochs in each round

        fedjob.init(model.initial())

        config = fedjob.get_config()
        seed = config["workflow"]["seed"]
        measurements, malignant = data.load()
        test, parts = data.split(malignant, seed)
        mine = parts[config["site"]]
        test_measurements, test_malignant = measurements[test], malignant[test]
        measurements, malignant = measurements[mine], malignant[mine]
        print(f"{len(mine)} patients, {malignant.sum()} with a malignant tumour", flush=True)
        meta = {"num_examples": len(mine), "num_evaluated": len(test_malignant)}  # weights of the update and the metrics

        while fedjob.is_running():
            if fedjob.is_submit_model():
                fedjob.skip("this script submits no model of its own")
                continue
            received = fedjob.receive()
            params = received.params
            accuracy = model.accuracy(params, test_measurements, test_malignant)  # of the global model, before local training

            if fedjob.is_evaluate():  # once, with the final model: compare it with a model trained here alone
                own = model.measure(model.initial(), measurements)
                for t in range(1, received.current_round):
                    own = model.train(own, measurements, malignant, epochs=local_epochs, seed=t)
                own_accuracy = model.accuracy(own, test_measurements, test_malignant)
                print(f"final model: accuracy {accuracy:.3f}; trained at this hospital alone: {own_accuracy:.3f}", flush=True)
                metrics = {"accuracy": accuracy, "own_accuracy": own_accuracy}
                fedjob.send(fedjob.FLModel(metrics=metrics, meta=meta))
                continue

            t = received.current_round
            if t == 0:  # exchange the means first, so that all hospitals standardise in the same way
                params = model.measure(params, measurements)
            else:
                params = model.train(params, measurements, malignant, epochs=local_epochs, seed=t)
            print(f"round {t}: received accuracy {accuracy:.3f}", flush=True)
            fedjob.send(fedjob.FLModel(params=params, metrics={"accuracy": accuracy}, meta=meta))
            del received  # frees this model before the next one arrives
