//go:build integration

package auth

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestIssuerKeys(t *testing.T) {
	mux := http.NewServeMux()
	plain, secure := httptest.NewServer(mux), httptest.NewUnstartedServer(mux)
	defer plain.Close()
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, noKeys) })
	mux.Handle("/moved", http.RedirectHandler("/keys", http.StatusFound))
	mux.Handle("/downgraded", http.RedirectHandler(plain.URL+"/keys", http.StatusFound))
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	ca := writeFile(t, "ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))
	wantKeys(t, issuerKeys{KeysURL: secure.URL + "/keys", CA: ca}, "")
	wantKeys(t, issuerKeys{KeysURL: secure.URL + "/moved", CA: ca}, "")
	wantKeys(t, issuerKeys{KeysURL: secure.URL + "/keys"}, "set sasl.oauthbearer.jwks.endpoint.ca")
	wantKeys(t, issuerKeys{KeysURL: secure.URL + "/keys", CA: writeFile(t, "keys.json", []byte(noKeys))}, "has no certificate")
	wantKeys(t, issuerKeys{KeysURL: secure.URL + "/downgraded", CA: ca}, "without TLS")
	wantKeys(t, issuerKeys{KeysURL: secure.URL + "/none", CA: ca}, "404")
}
