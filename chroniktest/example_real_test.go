//go:build integration

package chroniktest_test

import "testing"

func TestExample(test *testing.T) {
	t = test
	Example()
}
