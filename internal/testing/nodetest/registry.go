package nodetest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// WithRegistry is the setting that gives a node a schema registry.
const WithRegistry = "schemas=127.0.0.1:0"

// Registry is a client of a node's REST API.
type Registry struct {
	T      *testing.T
	URL    string
	Header http.Header
}

// RegistryOf returns a client without credentials.
func RegistryOf(t *testing.T, n *Node) Registry {
	return Registry{t, n.SchemasURL(), http.Header{}}
}

// Try sends a request once, and returns the status and the body of the response.
func (r Registry) Try(method, path, body string) (int, string, error) {
	req, err := http.NewRequestWithContext(testkit.Context(r.T, time.Minute), method, r.URL+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header, req.Close = r.Header, true
	resp, err := HTTP(r.T).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// Send repeats a request after the errors that clients retry.
func (r Registry) Send(method, path, body string) (status int, text string) {
	r.T.Helper()
	testkit.Eventually(r.T, method+" "+path+" gets a response", func() bool {
		var err error
		if status, text, err = r.Try(method, path, body); err != nil {
			r.T.Fatal(err)
		}
		return status != http.StatusInternalServerError
	})
	return status, text
}

// Want checks that the response contains a text.
func (r Registry) Want(method, path, body, want string) {
	r.T.Helper()
	if _, got := r.Send(method, path, body); !strings.Contains(got, want) {
		r.T.Fatalf("%s %s: got %s, want %s", method, path, got, want)
	}
}

// Numbered returns a request for a schema that differs from those of other numbers, and is
// compatible with them.
func Numbered(n int) string {
	return fmt.Sprintf(`{"schema":%q}`, fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":"f%d_","type":"int","default":0}]}`, n))
}

// Register registers the schema [Numbered] n, and returns its ID.
func (r Registry) Register(subject string, n int) int {
	r.T.Helper()
	status, text := r.Send("POST", "/subjects/"+subject+"/versions", Numbered(n))
	var got struct{ ID int }
	if err := json.Unmarshal([]byte(text), &got); err != nil || status != http.StatusOK {
		r.T.Fatalf("register %d in %s: %d %s", n, subject, status, text)
	}
	return got.ID
}

// WantID expects that an ID stands for the schema [Numbered] n.
func (r Registry) WantID(id, n int) {
	r.T.Helper()
	r.Want("GET", fmt.Sprint("/schemas/ids/", id), "", fmt.Sprintf("f%d_", n))
}

// Purge deletes a subject permanently.
func (r Registry) Purge(subject string) {
	r.T.Helper()
	r.Want("DELETE", "/subjects/"+subject, "", "[")
	r.Want("DELETE", "/subjects/"+subject+"?permanent=true", "", "[")
}
