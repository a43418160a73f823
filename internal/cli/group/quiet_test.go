package group_test

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// A partition without an offset is listed even while the group is stopped, but is no lag.
func TestLagShowsQuietPartitions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t --partitions 2", Want: "created"},
			{Args: "group reset-offsets g --to start --topic t/0", Want: "t"},
			{Args: "group lag g -p", Want: "g      t      1          -          0    -"},
			{Stdin: "1\n2\n", Args: "produce t --partition 1", Want: "="},
			{Args: "group lag g", Want: "g      Empty  0        1           0"},
			{Args: "group lag g", Want: "group g: the group has no committed offset in t/1"},
		})
	})
}
