package steps

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"sort"
	"strings"
	"time"
)

// Values returns n values, always the same ones: of different lengths, one of them empty, not all
// text.
func Values(n int) [][]byte {
	values := make([][]byte, n)
	for i := range values {
		if i != 7 {
			values[i] = append(fmt.Appendf(nil, "value-%d-", i), bytes.Repeat([]byte{byte(i)}, i*13%400)...)
		}
	}
	return values
}

// Same returns an error unless got contains each of want once, in any order.
func Same(got, want [][]byte) error {
	if len(got) != len(want) {
		return fmt.Errorf("%d values, want %d", len(got), len(want))
	}
	got, want = sorted(got), sorted(want)
	for i := range want {
		if !bytes.Equal(got[i], want[i]) {
			return fmt.Errorf("value %.40q, want %.40q", got[i], want[i])
		}
	}
	return nil
}

func sorted(values [][]byte) [][]byte {
	values = append([][]byte(nil), values...)
	sort.Slice(values, func(i, j int) bool { return bytes.Compare(values[i], values[j]) < 0 })
	return values
}

// Compacted returns the records of the topic PREFIX-compacted, in the form of KeyAndSize.
func Compacted() []string { return strings.Fields(os.Getenv("COMPACTED")) }

// KeyAndSize describes a record whose value is not empty, or a tombstone.
func KeyAndSize(key, value []byte) string { return fmt.Sprintf("%s:%d", key, cmp.Or(len(value), -1)) }

// CheckCompacted returns an error unless got are the records of that topic.
func CheckCompacted(got []string) error {
	if !slices.Equal(got, Compacted()) {
		return fmt.Errorf("got %q, want %q", got, Compacted())
	}
	return nil
}

var failed bool

// Run runs a step and prints its result.
func Run(name string, step func() error) {
	start := time.Now()
	if err := step(); err != nil {
		failed = true
		fmt.Printf("not ok %s: %s\n", name, strings.ReplaceAll(err.Error(), "\n", " "))
		return
	}
	fmt.Printf("ok %s\n", name)
	fmt.Fprintf(os.Stderr, "%s took %v\n", name, time.Since(start).Round(time.Millisecond))
}

// Done ends the process, with exit code 1 if a step failed.
func Done() {
	if failed {
		os.Exit(1)
	}
	os.Exit(0)
}

// Patience is the limit for whatever should happen at once, also on a very busy machine.
const Patience = 5 * time.Minute

// Until polls check until it returns true. After Patience it returns an error that names what.
func Until(what string, check func() (bool, error)) error {
	for end := time.Now().Add(Patience); ; time.Sleep(20 * time.Millisecond) {
		if ok, err := check(); ok || err != nil {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("not within %v: %s", Patience, what)
		}
	}
}
