package protection

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/testing/vfstest"
)

func nodeWith(t *testing.T, log *strings.Builder, settings string) Node {
	t.Helper()
	flags := map[string]string{}
	for setting := range strings.FieldsSeq(settings) {
		key, value, _ := strings.Cut(setting, "=")
		flags[key] = value
	}
	c, err := config.Load(config.Sources{Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	c.DataDir = "/"
	return Node{Config: c, Logger: slog.New(slog.NewTextHandler(log, nil))}
}

func TestKeysAreNotOmitted(t *testing.T) {
	for key, others := range map[string]string{
		"bucket.encryption.key": "bucket=s3://history ",
		config.SignOnRolesKey:   "kafka=sasl://127.0.0.1:1 http.oidc.client.id=console http.oidc.issuer=https://issuer.test ",
		config.RolesClaimKey:    "kafka=sasl://127.0.0.1:1 http.oidc.client.id=console http.oidc.issuer=https://issuer.test ",
	} {
		disk := vfstest.NewMem(0)
		for i, start := range []struct {
			setting string
			want    error
		}{{"", nil}, {key + "=mine", nil}, {"", ErrUnprotected}, {key + "=", nil}, {"", nil}} {
			n := nodeWith(t, new(strings.Builder), others+start.setting)
			n.FS = disk
			if err := n.Check(); !errors.Is(err, start.want) {
				t.Fatalf("%s, start %d: %v, want %v", key, i, err, start.want)
			} else if err == nil {
				n.Record()
			}
		}
	}
}

func TestUnusedCertificate(t *testing.T) {
	for listener, want := range map[string]bool{"kafka=127.0.0.1:1": true, "kafka=tls://127.0.0.1:1": false, "http=https://127.0.0.1:1": false} {
		var log strings.Builder
		if nodeWith(t, &log, "tls.cert=c tls.key=k "+listener).warnUnusedCertificate(); strings.Contains(log.String(), "not used") != want {
			t.Errorf("%s: the log has %q", listener, &log)
		}
	}
}

func TestFirstUserWithoutMechanism(t *testing.T) {
	for mechanisms, want := range map[string]bool{"GSSAPI": true, "GSSAPI,SCRAM-SHA-256": false} {
		var log strings.Builder
		n := nodeWith(t, &log, "kafka=sasl://127.0.0.1:1 sasl.kerberos.keytab=k sasl.enabled.mechanisms="+mechanisms)
		n.Config.Access.FirstUser = "admin"
		if n.warnFirstUser(); strings.Contains(log.String(), "cannot log in") != want {
			t.Errorf("%s: the log has %q", mechanisms, &log)
		}
	}
}
