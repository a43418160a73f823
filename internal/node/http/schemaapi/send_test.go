package schemaapi

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"chronik/internal/coord/schemas"
)

// slowClient reads its response once read is closed.
type slowClient struct {
	http.ResponseWriter
	writing *sync.WaitGroup
	read    <-chan struct{}
}

func (c slowClient) Write(b []byte) (int, error) {
	c.writing.Done()
	<-c.read
	return len(b), nil
}

func TestUnreadResponsesAreLimited(t *testing.T) {
	a, large, read := New(Options{}), make([]byte, 1<<20), make(chan struct{})
	var writing, clients sync.WaitGroup
	for range unsentMax / len(large) {
		writing.Add(1)
		clients.Go(func() { _ = a.send(slowClient{httptest.NewRecorder(), &writing, read}, http.StatusOK, large) })
	}
	writing.Wait()
	if err := a.send(httptest.NewRecorder(), http.StatusOK, large); schemas.CodeOf(err) != tooManyRequests {
		t.Errorf("a large response beyond the limit: %v", err)
	}
	if err := a.send(httptest.NewRecorder(), http.StatusOK, large[:smallBody]); err != nil {
		t.Errorf("a small response: %v", err)
	}
	close(read)
	clients.Wait()
	if err := a.send(httptest.NewRecorder(), http.StatusOK, large); err != nil {
		t.Errorf("after the clients have read: %v", err)
	}
}
