//go:build integration

package nodes

import (
	"testing"

	"chronik/internal/testing/nodetest"
)

func TestHTTPSOnRealSockets(t *testing.T) {
	t.Parallel()
	nodetest.Real(t)
	httpsAndClientCertificates(t)
}
