//go:build integration

package broker_test

import (
	"testing"

	"chronik/internal/testing/nodetest"
)

// Only the operating system has sendfile, locks between open files, and its own errors of ports.
func TestOnRealSocketsAndFiles(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T){
		"restart": produceConsumeRestart, "start errors": startErrors, "TLS": addressesByListener, "cluster": clusterRollingRestart,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Real(t)
			test(t)
		})
	}
}
