package web

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/pprof"
	"os"
	"regexp"
	runtimepprof "runtime/pprof"
	"strconv"
	"strings"
	"time"

	"chronik/internal/node/observe/metrics"
)

// ownRoutes returns the routes that need no feature.
func (s *Server) ownRoutes() []Route {
	route := func(pattern string, access Access, h http.HandlerFunc) Route {
		return Route{Pattern: pattern, Access: access, Stage: Listening, Handle: Plain(h)}
	}
	return []Route{
		route("GET /{$}", Public, s.getIndex),
		route("GET /healthz", Public, func(w http.ResponseWriter, _ *http.Request) { probe(w, "healthy", s.opts.Healthy) }),
		route("GET /readyz", Public, s.getReady),
		route("GET /metrics", DescribeCluster, s.getMetrics),
		route("GET /debug/pprof/", DescribeCluster, s.profile(pprof.Index)),
		route("GET /debug/pprof/cmdline", DescribeCluster, s.profile(getProgram)),
		route("GET /debug/pprof/goroutine", DescribeCluster, s.profile(getGoroutines)),
		route("GET /debug/pprof/profile", DescribeCluster, s.profile(pprof.Profile)),
		route("GET /debug/pprof/symbol", DescribeCluster, s.profile(pprof.Symbol)),
		route("GET /debug/pprof/trace", DescribeCluster, s.profile(pprof.Trace)),
	}
}

func (s *Server) getMetrics(w http.ResponseWriter, r *http.Request) { s.metrics().ServeHTTP(w, r) }

// collectAll collects the metrics of the server and of all features. A node that does not serve yet
// reports only chronik_serving.
func (s *Server) collectAll(out metrics.Samples) {
	n := s.node.Load()
	serves := n.Serves()
	out.Gauge("chronik_serving", "1 while the node serves Kafka clients.", metrics.Truth(serves))
	if !serves {
		return
	}
	out.Gauge("chronik_memory_limit_bytes", "The memory limit by which the node has sized its budgets: "+
		"that of its cgroup, or memory.limit.bytes; 0 without one.", int64(max(s.opts.Memory, 0)))
	s.CollectLogins(out)
	s.refusals.samples(out)
	for _, f := range n.features {
		if f.Metrics != nil {
			f.Metrics(out)
		}
	}
}

func (s *Server) getIndex(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Vary", "Accept")
	if strings.Contains(r.Header.Get("Accept"), "text/html") { // a browser
		w.Header().Set("Location", "console/") // relative, for proxies with a path prefix
		w.WriteHeader(http.StatusSeeOther)
		return
	}
	_, _ = fmt.Fprintf(w, "chronik %s\n\n/console/     the web console\n/metrics      Prometheus metrics\n/healthz      200 unless the node has failed\n"+
		"/readyz       200 while the node serves Kafka clients; with ?replicas=in-sync, once its replicas have caught up;\n"+
		"              with ?file=applied, once it has applied apply.file\n"+
		"/v1/          JSON: cluster, topics, explain/TOPIC/PARTITION, groups, events; all of it is in /v1/openapi.json\n"+
		"/debug/pprof/ profiles\n",
		s.opts.Version)
}

// getReady refuses other values: a misspelled one would let a rolling restart go on too early.
func (s *Server) getReady(w http.ResponseWriter, r *http.Request) {
	checks := []func() error{s.opts.Ready}
	for _, also := range []struct {
		name, value string
		check       func() error
	}{{"replicas", "in-sync", s.opts.InSync}, {"file", "applied", s.opts.Applied}} {
		switch values := r.URL.Query()[also.name]; {
		case values == nil:
		case len(values) > 1 || values[0] != also.value:
			http.Error(w, "want "+also.name+"="+also.value, http.StatusBadRequest)
			return
		default:
			checks = append(checks, also.check)
		}
	}
	probe(w, "ready", checks...)
}

// probe responds with the first error of the checks, which may be nil, or else with fine.
func probe(w http.ResponseWriter, fine string, checks ...func() error) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for _, check := range checks {
		if check == nil {
			continue
		}
		if err := check(); err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = fmt.Fprintln(w, err)
			return
		}
	}
	_, _ = fmt.Fprintln(w, fine)
}

// profile limits the duration and the number of profiles.
func (s *Server) profile(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if given := r.FormValue("seconds"); given != "" {
			if n, err := strconv.ParseFloat(given, 64); err != nil || !(n > 0 && n <= profileMax) {
				http.Error(w, fmt.Sprintf("seconds=%s: want more than 0 and at most %d", given, profileMax), http.StatusBadRequest)
				return
			}
		}
		slots := s.slotsOf(Pool{"profiles", profilesMax})
		if !takeSlot(r.Context(), slots, false) {
			w.Header().Set("Retry-After", "1")
			http.Error(w, fmt.Sprintf("too many profiles in progress (the limit is %d)", profilesMax), http.StatusServiceUnavailable)
			return
		}
		defer func() { <-slots }()
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Time{}) // a read deadline would end the request
		_ = control.SetWriteDeadline(time.Now().Add(profileMax*time.Second + profileGrace))
		h(w, r)
	}
}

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
