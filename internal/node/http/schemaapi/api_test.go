package schemaapi_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/node/broker"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// server is a node and its client.
type server struct {
	*broker.Broker
	client *http.Client
}

// simulated starts a node on a simulated network. It needs a bubble.
func simulated(t *testing.T) server {
	machine := simnet.Loopback()
	t.Cleanup(func() { time.Sleep(time.Second) }) // net/http lingers on a connection with an unread request
	return start(t, broker.Deps{Listen: machine.Listen, Dial: machine.Dial})
}

func start(t testing.TB, deps broker.Deps) server {
	cfg, err := config.Load(config.Sources{Set: []string{"data=/data", "kafka=127.0.0.1:0", "http=127.0.0.1:0", "schemas=127.0.0.1:0"}})
	if err != nil {
		t.Fatal(err)
	}
	deps.FS, deps.Clock, deps.Logger = vfstest.NewMem(0), clock.System{}, slog.New(slog.DiscardHandler)
	testkit.FailOnPanics(t)
	node := broker.New(cfg, deps)
	if err := node.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close(context.Background()) })
	return server{node, &http.Client{Transport: &http.Transport{DialContext: deps.Dial}}}
}

// exchange sends a request in the form of testdata/session.txt, and returns the response likewise.
func exchange(t testing.TB, node server, request string, header ...string) string {
	request, modern := strings.CutPrefix(request, "+")
	parts := append(strings.SplitN(request, " ", 3), "")
	req, err := http.NewRequestWithContext(t.Context(), parts[0], node.SchemasURL()+parts[1], strings.NewReader(parts[2]))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("User-Agent", "Java/11.0.2")
	if req.Close = true; modern {
		req.Header.Set("Confluent-Accept-Unknown-Properties", "true")
	}
	if len(header) == 2 {
		req.Header.Set(header[0], header[1])
	}
	resp, err := node.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if kind := resp.Header.Get("Content-Type"); err != nil || kind != "application/vnd.schemaregistry.v1+json" {
		t.Fatalf("%s: %v, type %s", request, err, kind)
	}
	if resp.StatusCode >= 400 {
		var e struct {
			Code    int `json:"error_code"`
			Message string
		}
		if err := json.Unmarshal(body, &e); err != nil || e.Message == "" {
			t.Errorf("%s: the error is %s", request, body)
		}
		t.Log(e.Message)
		body = fmt.Append(nil, e.Code)
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s", resp.StatusCode, body))
}

// Only Java's old clients fail on the GUID of a version. franz-go needs it, and sends no header.
func TestOtherClientsGetTheGUID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := simulated(t)
		const body = ` {"schema":"\"string\""}`
		const version = `200 {"subject":"s","version":1,"id":1,"guid":"095d71cf-1255-6b9d-5e33-0ad575b3df5d","schema":"\"string\""}`
		for _, c := range [][2]string{
			{"POST /subjects/s/versions" + body, `200 {"id":1}`},
			{"POST /subjects/s" + body, version},
			{"GET /subjects/s/versions/1", version},
		} {
			if got := exchange(t, node, c[0], "User-Agent", "franz-go"); got != c[1] {
				t.Errorf("%s: got %s, want %s", c[0], got, c[1])
			}
		}
	})
}

func TestSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		text, err := os.ReadFile("testdata/session.txt")
		if err != nil {
			t.Fatal(err)
		}
		node, request := simulated(t), ""
		for line := range strings.Lines(string(text)) {
			switch line = strings.TrimSpace(line); {
			case line == "" || line[0] == '#':
			case request == "":
				request = line
			default:
				if got := exchange(t, node, request); got != line {
					t.Errorf("%s\n got %s\nwant %s", request, got, line)
				}
				request = ""
			}
		}
	})
}

func TestRefusedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := simulated(t)
		const register = "POST /subjects/s/versions "
		if got := exchange(t, node, register+`{"schema":"`+strings.Repeat(" ", 4<<20)+`"}`); got != "422 42209" {
			t.Errorf("a large body: %s", got)
		}
		if got := exchange(t, node, register+`{"schema":"`+strings.Repeat(" ", 1<<20)+`[]"}`); got != "422 42209" {
			t.Errorf("a large schema: %s", got)
		}
		if got := exchange(t, node, register+`{"schema":"\"int\""}`, "Origin", "https://example.com"); got != "403 40301" {
			t.Errorf("a request of a web page: %s", got)
		}
		if got := exchange(t, node, register+`{"schema":"\"int\""}`, "Authorization", "Basic YTpi"); got != `200 {"id":1}` {
			t.Errorf("the password of another registry: %s", got)
		}
	})
}

// getter returns a function that repeats a request on one connection, and allocates nothing.
func getter(t testing.TB, addr, path string) func() {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	request, in := []byte("GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n"), bufio.NewReader(conn)
	return func() {
		_, err := conn.Write(request)
		length := 0
		for line := []byte(nil); err == nil && len(line) != 2; {
			line, err = in.ReadSlice('\n')
			if bytes.HasPrefix(line, []byte("HTTP/")) && line[9] != '2' {
				t.Fatalf("%s: %s", path, line)
			}
			if digits, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
				for _, d := range bytes.TrimSpace(digits) {
					length = 10*length + int(d-'0')
				}
			}
		}
		if _, cut := in.Discard(length); err != nil || cut != nil {
			t.Fatal(err, cut)
		}
	}
}

// getters registers a schema of about 1 KB.
func getters(t testing.TB) (byID, health func()) {
	node, fields := start(t, broker.Deps{}), make([]string, 25)
	for i := range fields {
		fields[i] = fmt.Sprintf(`{"name":"field_number_%d","type":"int"}`, i)
	}
	text := `{"type":"record","name":"R","fields":[` + strings.Join(fields, ",") + `]}`
	exchange(t, node, fmt.Sprintf(`POST /subjects/s/versions {"schema":%q}`, text))
	_, addr := node.Serves()
	return getter(t, strings.TrimPrefix(node.SchemasURL(), "http://"), "/schemas/ids/1?subject=s"), getter(t, addr, "/healthz")
}

func BenchmarkLookup(b *testing.B) {
	byID, health := getters(b)
	for name, get := range map[string]func(){"id": byID, "healthz": health} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				get()
			}
		})
	}
}

// JavaScript counts no entries of maps in message indexes, so it must not get Python's version.
func TestJavaScriptIsRecognized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := simulated(t)
		const register = `POST /subjects/s/versions {"schemaType":"PROTOBUF","schema":"syntax = 'proto3'; message E { repeated MEntry m = 1; ` +
			`message MEntry { option map_entry = true; string key = 1; string value = 2; } message A {} message B {} }"}`
		for _, c := range [][3]string{
			{"Confluent-Client-Version", "python/2.16.0", `200 {"id":1}`},
			{"Confluent-Client-Version", "javascript/1.10.0", `200 {"id":2}`},
			{"User-Agent", "axios/1.7.3", `200 {"id":2}`},
			{"User-Agent", "Java/21", `200 {"id":1}`},
		} {
			if got := exchange(t, node, register, c[0], c[1]); got != c[2] {
				t.Errorf("%s: %s, want %s", c[1], got, c[2])
			}
		}
	})
}

func TestSafeDeletionSaysWhatItHasNotChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := simulated(t)
		for query, warns := range map[string]bool{"?permanent=true": true, "?permanent=true&force=true": false} {
			exchange(t, node, `POST /subjects/s/versions {"schema":"\"long\""}`)
			exchange(t, node, "DELETE /subjects/s")
			url := node.SchemasURL() + "/subjects/s" + query
			req, err := http.NewRequestWithContext(t.Context(), http.MethodDelete, url, nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Close = true
			resp, err := node.client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			warning := resp.Header.Get("Chronik-Warning")
			if resp.StatusCode != http.StatusOK || strings.Contains(warning, "dead-letter topics") != warns {
				t.Errorf("%s: %s, with the warning %q", query, resp.Status, warning)
			}
		}
	})
}
