package httpapi

import (
	"bytes"
	"io"
	"net/http"
	"net/http/pprof"
	"os"
	"regexp"
	runtimepprof "runtime/pprof"
	"strconv"
)

// getProgram replaces pprof's cmdline handler and returns only the program name, because arguments
// may contain passwords.
func getProgram(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, os.Args[0]) // an error means that the client has disconnected
}

// stackArguments matches the arguments of a call in a stack trace.
var stackArguments = regexp.MustCompile(`(?m)\([{_0][^()\n]*\)$`)

// getGoroutines serves pprof's goroutine profile. Full stack traces show the first words of all
// arguments, which can be bytes of a key or a record, so getGoroutines removes the arguments.
func getGoroutines(w http.ResponseWriter, r *http.Request) {
	if debug, _ := strconv.Atoi(r.FormValue("debug")); debug < 2 {
		pprof.Handler("goroutine").ServeHTTP(w, r)
		return
	}
	var stacks bytes.Buffer
	_ = runtimepprof.Lookup("goroutine").WriteTo(&stacks, 2) // writes to a buffer do not fail
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(stackArguments.ReplaceAll(stacks.Bytes(), []byte("(...)")))
}
