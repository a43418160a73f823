package web

import (
	"net/http"

	"chronik/internal/base/contain"
)

// serveClient responds to a request that has arrived at the listener. No panic of a handler may
// reach net/http, which would also recover from one in storage.
func (s *Server) serveClient(w http.ResponseWriter, r *http.Request) {
	if s.serveContained(w, r) != nil {
		panic(http.ErrAbortHandler) // closes the connection, so that the client misses the end
	}
}

// serveContained responds to a request, after a panic with status 500. If it is too late for that,
// it returns an error.
func (s *Server) serveContained(w http.ResponseWriter, r *http.Request) error {
	watched := &watchedWriter{ResponseWriter: w}
	err := contain.Run(func() { s.handle.ServeHTTP(watched, r) })
	if err == nil || watched.begun {
		return err
	}
	clear(w.Header()) // they describe another body
	if custom := s.opts.Custom; custom != nil {
		custom.Refuse(w, http.StatusInternalServerError, err.Error())
		return nil
	}
	if d := s.node.Load().dialectOf(r); d != nil {
		w = dialectWriter{w, d}
	}
	s.refuseClient(w, r, err)
	return nil
}

// watchedWriter notes whether a response has begun.
type watchedWriter struct {
	http.ResponseWriter
	begun bool
}

func (w *watchedWriter) WriteHeader(status int) {
	w.begun = true
	w.ResponseWriter.WriteHeader(status)
}

func (w *watchedWriter) Write(b []byte) (int, error) {
	w.begun = true
	return w.ResponseWriter.Write(b)
}

// FlushError is called by http.ResponseController.
func (w *watchedWriter) FlushError() error {
	w.begun = true
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap returns the underlying writer, so that http.ResponseController can set deadlines.
func (w *watchedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
