package connect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

// A refused record says where the reason is: the response to Produce has it, but the client does
// not return it.
func TestExplainPolicyViolation(t *testing.T) {
	err := (&Flags{}).Explain(fmt.Errorf("line 1: %w", kerr.PolicyViolation))
	if !strings.Contains(err.Error(), "chronik region status") || !strings.Contains(err.Error(), "chronik link status") {
		t.Errorf("the error names no next step: %v", err)
	}
}
