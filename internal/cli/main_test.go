package cli

import (
	"testing"

	"chronik/internal/testing/clitest/harness"
)

func TestMain(m *testing.M) { harness.Main(m, Execute) }
