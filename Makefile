# Entry points for development. `make help` lists them.
VENV   ?= .venv
PY     := $(VENV)/bin/python
WHEELS := $(if $(wildcard ../shared/wheels/*-cp314-*.whl),../shared/wheels)
PIPENV := $(if $(WHEELS),PIP_FIND_LINKS="$(abspath $(WHEELS)) $$PIP_FIND_LINKS" PIP_CONSTRAINT=$(abspath $(WHEELS))/constraints.txt)
unexport PYTHONDONTWRITEBYTECODE  # tests start thousands of processes; each would compile every module

.DEFAULT_GOAL := help
.PHONY: help demo cluster-demo cluster-demo-down test test-gpu integration trainers nightly nightly-status nightly-reset e2e docs tutorial screenshots wheel images release cluster-up cluster-down bench chaos fuzz mutants lint surface references lock clean

help:  ## show this help
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 19

# Reinstall only if declared or locked dependencies have changed.
$(VENV)/.installed: pyproject.toml hack/constraints.txt
	$(PIPENV) hack/install $(VENV) dev
	touch $@

$(VENV)/.trainers: $(VENV)/.installed
	$(PIPENV) hack/install $(VENV) dev trainers
	touch $@

$(VENV)/.browser: $(VENV)/.installed
	$(PIPENV) hack/install $(VENV) browser
	touch $@

$(VENV)/.demo: pyproject.toml hack/constraints.txt
	$(PIPENV) hack/install $(VENV) examples/tabular/requirements.txt
	touch $@

demo: $(VENV)/.demo  ## train a tumour classifier with three hospitals as local processes
	$(VENV)/bin/fedjob run examples/tabular/job.yaml

cluster-demo:  ## train a model on MNIST with Kubernetes: on a new cluster, or with CONTEXT=NAME [REGISTRY=HOST/PATH] on yours
	$(PIPENV) hack/cluster-demo up

cluster-demo-down:  ## remove the cluster of the demo, or with CONTEXT=NAME the demo from your cluster
	hack/cluster-demo down

test: $(VENV)/.installed  ## run linters, type checks and the quick tests
	hack/test $(VENV)/bin

test-gpu: $(VENV)/.installed  ## run the tests on CUDA; those of NCCL need two GPUs
	@$(PY) -c 'import sys, torch; torch.cuda.is_available() or sys.exit(f"make test-gpu: PyTorch {torch.__version__} \
	finds no NVIDIA GPU, so no test has run; see docs/contributing/tests.md")'
	$(VENV)/bin/pytest -m gpu -rs tests/devices tests/unit/client

integration: $(VENV)/.installed  ## run the slower tests that need no cluster: processes, faults, examples, packaging
	hack/test $(VENV)/bin integration

trainers: $(VENV)/.trainers  ## run the tests with trainers of Lightning and Hugging Face, and with model registries
	hack/packages registry
	OMP_NUM_THREADS=1 $(VENV)/bin/pytest -m trainers -n 2 --dist worksteal --durations 5 \
	  --junitxml build/durations/trainers.xml tests/trainers

nightly: $(VENV)/.trainers $(VENV)/.browser  ## run the parts of the long tests that have not passed on this commit, or PART=examples, or ONLY=kueue; FULL=1 for all sizes
	$(if $(WHEELS),UV_FIND_LINKS=$(abspath $(WHEELS))) hack/nightly $(VENV)/bin

nightly-status: $(VENV)/.installed  ## list the nightly parts with their state on this commit and their last duration
	@hack/nightly $(VENV)/bin status

nightly-reset: $(VENV)/.installed  ## forget which nightly parts have passed
	@hack/nightly $(VENV)/bin reset

bench: $(VENV)/.installed  ## run benchmarks against other frameworks: make bench ONLY=round,memory ARGS="--peers ''"
	$(PIPENV) $(PY) benchmarks/run.py $(if $(ONLY),--only $(ONLY)) $(ARGS)

e2e: $(VENV)/.installed  ## run the tests on Kubernetes, which the first run builds: make e2e ONLY=crds
	hack/e2e $(VENV)/bin

docs: $(VENV)/.installed  ## build the documentation as a site in build/site
	hack/docs $(VENV)/bin

tutorial: $(VENV)/.trainers  ## rewrite the diffs and outputs of the notebooks, with chromium: make tutorial ONLY=2,3
	PYTHONPATH=tests $(PY) -m harness.tutorial $(ONLY)

screenshots: $(VENV)/.browser  ## retake the screenshots of the web console, on a cluster with Keycloak and Chromium
	hack/e2e $(VENV)/bin nightly -k test_in_a_browser
	for picture in docs/images/console-*.png; do cp "build/console/$${picture##*/console-}" "$$picture"; done

wheel: $(VENV)/.installed  ## build the source archive and a wheel in build/wheel, and check them with twine
	$(PY) -m build --quiet --outdir build/wheel .
	$(PY) -m twine check --strict build/wheel/*

images:  ## build the images in build/images: make images ACCELERATOR=cuda PLATFORM=linux/arm64
	hack/images

release:  ## push the images and charts to a registry: make release REGISTRY=registry.example.com/team [COSIGN_KEY=FILE]
	$(PIPENV) $(wildcard $(PY)) hack/release "$$REGISTRY"

cluster-up: $(VENV)/.installed  ## create a local Kubernetes cluster (Linux, root): make cluster-up NAME=hub NODES=2
	hack/cluster $(VENV)/bin up $(or $(NAME),hub) $(if $(NODES),--nodes $(NODES))

cluster-down: $(VENV)/.installed  ## delete a local cluster: make cluster-down NAME=hub, or ALL=1
	hack/cluster $(VENV)/bin down $(if $(ALL),--all,$(or $(NAME),hub))

chaos: $(VENV)/.installed  ## inject faults into running jobs: make chaos SEED=7 FAULTS=200, or PLAN=3, or ONLY=full-disk
	PYTHONPATH=tests $(PY) -m harness.chaos.run $(if $(SEED),--seed $(SEED)) $(if $(FAULTS),--faults $(FAULTS)) \
	  $(if $(PLAN),--plan $(PLAN)) $(if $(ONLY),--only $(ONLY))

fuzz: $(VENV)/.installed  ## fuzz files and messages: make fuzz EXAMPLES=5000 SECONDS=600
	$(PIPENV) hack/install $(VENV) fuzz
	PYTHONPATH=tests $(PY) -m harness.fuzz.coverage_guided --seconds $(or $(SECONDS),30)
	FUZZ_EXAMPLES=$(or $(EXAMPLES),1000) $(VENV)/bin/pytest tests/fuzz -m "" --timeout 0

mutants: $(VENV)/.installed  ## run mutation tests: make mutants ONLY=fedjob.transport.objects.chunks,fedjob_operator.kube.lease SAMPLE=50 SEED=7
	$(PIPENV) hack/install $(VENV) mutants
	ONLY= $(VENV)/bin/pytest -m nightly tests/mutants
	PYTHONPATH=tests $(PY) -m harness.mutants.run $(if $(ONLY),--only $(ONLY)) $(if $(SAMPLE),--sample $(SAMPLE)) $(if $(SEED),--seed $(SEED))

lint: $(VENV)/.installed  ## run linters and type checks
	hack/test $(VENV)/bin lint

surface: $(VENV)/.installed  ## record today's public names, flags and fields, and list what needs an upgrade step
	PYTHONPATH=tests $(PY) -m harness.surface.current

references: $(VENV)/.installed  ## regenerate the CRDs, the charts' schemas and the generated reference pages
	$(PY) -m fedjob_operator.crds.generate crds
	$(PY) hack/chart-schema
	$(PY) -m fedjob.jobfile.reference > docs/reference/job.md
	$(PY) -m fedjob.jobfile.reference resources > docs/reference/resources.md
	$(PY) -m fedjob.jobfile.reference limits > docs/reference/limits.md
	PYTHONPATH=tests $(PY) -m harness.combinations > docs/reference/combinations.md
	PYTHONPATH=tests $(PY) -m harness.reference

lock: $(VENV)/.installed  ## pin all dependencies; after a change of pyproject.toml: make lock PART=hashes
	$(PIPENV) hack/lock $(VENV)/bin $(PART)

clean:  ## delete the environment, build output and local runs
	rm -rf $(VENV) build runs
