//go:build integration

package bucket

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// TestInstanceCredentials checks, with a metadata service of its own, that only
// bucket.credentials=instance asks it.
func TestInstanceCredentials(t *testing.T) {
	setCredentials(t, "", "")
	for _, name := range []string{"AWS_CONTAINER_AUTHORIZATION_TOKEN", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
		"AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_WEB_IDENTITY_TOKEN_FILE"} {
		t.Setenv(name, "")
	}
	requests := 0
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests++
		switch {
		case r.Method == http.MethodPut:
			_, _ = fmt.Fprint(w, "token")
		case strings.HasSuffix(r.URL.Path, "/security-credentials/"):
			_, _ = fmt.Fprint(w, "role")
		default:
			_, _ = fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": "of-role", "SecretAccessKey": "s", "Expiration": %q}`, time.Now().Add(time.Hour).Format(time.RFC3339))
		}
	}))
	defer service.Close()
	defer http.DefaultClient.CloseIdleConnections()
	if _, err := (&keys{metadata: service.URL}).Retrieve(); !errors.Is(err, errNoCredentials) || requests != 0 {
		t.Errorf("%v after %d requests", err, requests)
	}
	k := &keys{metadata: service.URL, instance: true}
	if v, err := k.Retrieve(); err != nil || v.AccessKeyID != "of-role" || requests != 3 || k.IsExpired() {
		t.Errorf("key %q, %v after %d requests", v.AccessKeyID, err, requests)
	}
}
