package chroniktest_test

import "testing"

// t is the test that runs the example, which can take no parameter. It is declared in a file of its
// own, so that the documentation does not show the example as a program.
var t *testing.T
