package s3

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// The account of Azurite, and the URL of its container.
const (
	Account    = "acme"
	AccountKey = "Y2hyb25pay10ZXN0LXNlY3JldA=="
	Container  = "abfss://" + Bucket + "@" + Account + ".dfs.core.windows.net"
)

// StartAzurite is Start for the emulator of Azure Blob Storage. With TLS it also accepts tokens, of
// which it checks the issuer, the audience and the times, but not the signature.
//
// It keeps the blobs in memory, so they do not survive Kill. On disk, Azurite closes the file of a
// cancelled upload while writes to it are pending. Their bytes then go to whatever gets that file
// descriptor next, such as a new connection, whose TLS handshake fails.
func StartAzurite(t testing.TB, withTLS bool) *Server {
	t.Helper()
	s := prepare(t)
	host, port, _ := net.SplitHostPort(s.addresses[0])
	s.env = []string{"AZURITE_ACCOUNTS=" + Account + ":" + AccountKey}
	s.args = []string{Installed(t, "azurite/node_modules/.bin/azurite-blob"), "--disableTelemetry", "--silent",
		"--skipApiVersionCheck", // the readers of tables are newer than Azurite
		"--blobHost", host, "--blobPort", port, "--inMemoryPersistence"}
	if withTLS {
		s.args = append(append(s.args, s.secure()...), "--oauth", "basic")
	}
	s.Restart()
	s.Endpoint += "/" + Account
	scheme, _, _ := strings.Cut(s.Endpoint, ":")
	t.Setenv("AZURITE_CONNECTION", "DefaultEndpointsProtocol="+scheme+";AccountName="+Account+";AccountKey="+AccountKey+";BlobEndpoint="+s.Endpoint)
	t.Setenv("AZURE_STORAGE_KEY", AccountKey)
	for _, other := range []string{"AZURE_STORAGE_KEY_FILE", "AZURE_STORAGE_SAS_TOKEN", "AZURE_STORAGE_SAS_TOKEN_FILE"} {
		t.Setenv(other, "")
	}
	s.withSDK("create()")
	return s
}

// SAS returns a shared access signature for Azurite's container.
func (s *Server) SAS(permissions string, expires time.Time) string {
	s.t.Helper()
	address := s.withSDK("generateSasUrl({permissions: '" + permissions + "', expiresOn: new Date('" + expires.Format(time.RFC3339) + "')}).then(console.log)")
	_, query, _ := strings.Cut(address, "?")
	return query
}

// withSDK calls a method of the container in Microsoft's library, and returns the output.
func (s *Server) withSDK(call string) string {
	s.t.Helper()
	cmd := exec.Command("node", "-e", "new (require('@azure/storage-blob').ContainerClient)(process.env.AZURITE_CONNECTION, '"+Bucket+"')."+call)
	var stderr strings.Builder
	cmd.Dir, cmd.Env, cmd.Stderr = Installed(s.t, "azurite"), append(os.Environ(), "NODE_EXTRA_CA_CERTS="+s.CA, "NO_PROXY=127.0.0.1"), &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", call, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}
