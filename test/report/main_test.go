package main

import (
	"strings"
	"testing"
)

const hangs = `{"Action":"start","Package":"a"}
{"Action":"run","Package":"a","Test":"TestWaits"}
{"Action":"pause","Package":"a","Test":"TestWaits"}
{"Action":"run","Package":"a","Test":"TestHangs"}
{"Action":"pause","Package":"a","Test":"TestHangs"}
{"Action":"cont","Package":"a","Test":"TestHangs"}
{"Action":"run","Package":"a","Test":"TestHangs/ends"}
{"Action":"pass","Package":"a","Test":"TestHangs/ends"}
{"Action":"run","Package":"a","Test":"TestHangs/here"}
`

const stillRunning = "STILL RUNNING:\n  a TestHangs\n  a TestHangs/here\n"

func TestReport(t *testing.T) {
	const passes = `{"Action":"output","Package":"b","Test":"TestB","Output":"quiet\n"}
{"Action":"pass","Package":"b","Test":"TestB"}
{"Action":"pass","Package":"b","Elapsed":1.5}
{"Action":"skip","Package":"without tests"}
`
	const ok, total = "ok       1.5s  b\n", "1 tests and 1 packages passed\n"
	for name, tc := range map[string]struct {
		in, want string
		passed   bool
	}{
		"passes":          {passes, ok + total, true},
		"nothing":         {"go: no such flag\n", "go: no such flag\n0 tests and 0 packages passed\n", false},
		"no test matches": {`{"Action":"pass","Package":"b","Elapsed":1.5}`, ok + "0 tests and 1 packages passed\n", false},
		"skips":           {`{"Action":"skip","Package":"b","Test":"TestS"}` + "\n" + passes, ok + total + "SKIPPED:\n  b TestS\n", true},
		"an earlier package fails later": {`{"Action":"output","Package":"a","Test":"TestA","Output":"wrong\n"}
{"Action":"fail","Package":"a","Test":"TestA"}
` + passes + `{"Action":"fail","Package":"a"}`, ok + "wrong\nFAIL     0.0s  a\n" + total + "FAILED:\n  a TestA\n    wrong\n  a\n", false},
		"the summary repeats three lines": {`{"Action":"output","Package":"a","Test":"TestA","Output":"=== RUN TestA\n"}
` + strings.Repeat(`{"Action":"output","Package":"a","Test":"TestA","Output":"x\n"}`+"\n", 4) +
			`{"Action":"fail","Package":"a","Test":"TestA"}
{"Action":"fail","Package":"a"}`,
			"x\nx\nx\nx\nFAIL     0.0s  a\n0 tests and 0 packages passed\nFAILED:\n  a TestA\n    x\n    x\n    x\n  a\n", false},
		"the summary leaves out what was printed before the error": {`{"Action":"output","Package":"a","Test":"TestA","Output":"x\n"}
{"Action":"output","Package":"a","Test":"TestA","Output":"a_test.go:1: y\n"}
{"Action":"fail","Package":"a","Test":"TestA"}
{"Action":"fail","Package":"a"}`, "x\n" +
			"a_test.go:1: y\n" +
			"FAIL     0.0s  a\n" +
			"0 tests and 0 packages passed\n" +
			"FAILED:\n" +
			"  a TestA\n" +
			"    a_test.go:1: y\n" +
			"  a\n", false},
		"a panic after a test has passed": {`{"Action":"output","Package":"a","Test":"TestA","Output":"quiet\n"}
{"Action":"pass","Package":"a","Test":"TestA"}
{"Action":"output","Package":"a","Test":"TestA","Output":"panic: late\n"}
{"Action":"output","Package":"a","Test":"TestA","Output":"stack\n"}
{"Action":"fail","Package":"a"}`, "panic: late\nstack\nFAIL     0.0s  a\n1 tests and 0 packages passed\nFAILED:\n  a\n", false},
		"a package does not end": {passes + `{"Action":"start","Package":"a"}`,
			ok + "FAIL     0.0s  a\n" + total + "FAILED:\n  a\nSTILL RUNNING:\n  a\n", false},
		"the time limit ends a package": {hangs + passes + `{"Action":"fail","Package":"a"}`,
			ok + "FAIL     0.0s  a\n" + total + "FAILED:\n  a\n" + stillRunning, false},
		"a package does not build": {passes + `{"Action":"build-output","Output":"undefined: x\n"}
{"Action":"fail","Package":"a"}`, ok + "undefined: x\nFAIL     0.0s  a\n" + total + "FAILED:\n  a\n", false},
	} {
		var out strings.Builder
		if passed := report(strings.NewReader(tc.in), &out); passed != tc.passed || out.String() != tc.want {
			t.Errorf("%s: passed %v with:\n%swant:\n%s", name, passed, &out, tc.want)
		}
	}
}
