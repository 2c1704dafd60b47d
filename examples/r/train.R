# Logistic regression at the R site. `fedjob bridge` runs this script once for each task.
source("fedjob.R")
task <- read_task()
if (task$kind == "init") {
  write_result(task, params = list(beta = numeric(4)))
  quit()
}

# Synthetic patients. For your own, use read.csv(Sys.getenv("FEDJOB_DATA")).
set.seed(1)
x <- cbind(1, matrix(rnorm(3 * 2000), ncol = 3))
y <- rbinom(nrow(x), 1, plogis(x %*% c(-1, 2, -1, 0.5)))

beta <- task$params$beta
scores <- list(labels = y, probabilities = plogis(x %*% beta))
if (task$kind == "train") {
  for (step in 1:50) beta <- beta - crossprod(x, plogis(x %*% beta) - y) / nrow(x)
  write_result(task, params = list(beta = beta), scores = scores, num_examples = nrow(x))
} else {
  write_result(task, scores = scores, num_examples = nrow(x))
}
