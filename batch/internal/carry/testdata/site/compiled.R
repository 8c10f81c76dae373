# Before each gate, and after the last, compiles and loads another function, and calls all of them.
set.seed(1)
x <- runif(1000)
for (step in 1:3) {
  code <- tempfile(fileext = ".c")
  writeLines(sprintf("void f%d(double *x) { static int calls; calls++; for (int i = 1; i < 1000; i++) x[i] += x[i - 1] / (calls + %d); }", step, step), code)
  stopifnot(system2("gcc", c("-shared", "-fPIC", "-o", paste0(code, ".so"), code)) == 0)
  dyn.load(paste0(code, ".so"))
  for (k in 1:step) x <- .C(paste0("f", k), x + rnorm(1000))[[1]]
  saveRDS(x, file.path(tempdir(), step))
  cat(Sys.info()[["user"]], sprintf("%.17g\n", sum(x)))
  if (step < 3) {
    dir.create(file.path(Sys.getenv("GATES"), paste0("reached.", step)))
    while (!file.exists(file.path(Sys.getenv("GATES"), paste0("open.", step)))) Sys.sleep(0.02)
  }
}
write.csv(sapply(file.path(tempdir(), 1:3), readRDS, USE.NAMES = FALSE), "result.csv")
