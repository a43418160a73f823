package nodes

import (
	"testing"

	"chronik/internal/testing/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }
