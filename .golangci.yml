# `./run lint`, for new code and its tests. What test/policy already holds (imports, exits, globals,
# sizes) is not repeated here.
version: "2"
run:
  timeout: 20m
linters:
  default: none
  enable:
    - bodyclose
    - containedctx
    - errcheck
    - errorlint
    - forbidigo
    - govet
    - ineffassign
    - nilerr
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign
  settings:
    errcheck:
      # Printing to a terminal or a buffer, and closing what was only read.
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - golang.org/x/sys/unix.Close
        - os.Remove
        - os.RemoveAll
        - (http.ResponseWriter).Write
        - (io.ReadCloser).Close
    forbidigo:
      forbid:
        - pattern: ^synctest\.Test$
          msg: it crashes now and then under the race detector; use faketime.Test
    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: true # a reason beside `_ =` is a comment worth having
    staticcheck:
      checks: ["all", "-QF*", "-ST1000"] # style hints; package comments are test/policy's
    revive:
      rules:
        - name: exported
          arguments: ["sayRepetitiveInsteadOfStutters"]
        - name: package-comments
        - name: error-strings
        - name: error-naming
        - name: context-as-argument
        - name: indent-error-flow
        - name: errorf
        - name: time-equal
        - name: unreachable-code
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
