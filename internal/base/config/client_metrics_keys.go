package config

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// clientMetricsKeys configure a subscription to the metrics of clients (KIP-714), sorted by name.
var clientMetricsKeys = []Key{
	number("interval.ms", Int, 300_000, math.MinInt32, math.MaxInt32, discard[int64], // CheckMetricsInterval checks the range
		"How often clients send their metrics, in milliseconds."),
	listOf("match", checkSelector, "Selects the clients that send metrics, as a list of NAME=PATTERN. A client must match the last pattern of each NAME. An empty list selects all clients."),
	listOf("metrics", nil, "The prefixes of the names of the metrics that clients send; * for all."),
}

var clientMetricsIndex = index(clientMetricsKeys)

// ClientMetricsKeys returns the keys of subscriptions to the metrics of clients.
func ClientMetricsKeys() []Key { return clientMetricsKeys }

// ClientMetricsKey returns the key of a subscription with that name, or nil.
func ClientMetricsKey(name string) *Key { return clientMetricsIndex[name] }

// CheckMetricsInterval returns an error if the interval.ms of a subscription is out of range.
func CheckMetricsInterval(values map[string]string) error {
	value, set := values["interval.ms"]
	if !set {
		return nil
	}
	k := number("interval.ms", Int, none, 100, 3_600_000, discard[int64], "")
	if err := k.Check(value); err != nil {
		return fmt.Errorf("interval.ms: %w", err)
	}
	return nil
}

// listOf defines a key whose value is a list without empty elements. check may be nil.
func listOf(name string, check func(string) error, doc string) Key {
	return Key{Name: name, Doc: doc, Type: List, set: func(_ *Config, value string) error {
		if strings.TrimSpace(value) == "" {
			return nil
		}
		for e := range strings.SplitSeq(value, ",") {
			if e = strings.TrimSpace(e); e == "" {
				return errors.New("an element is empty")
			}
			if check != nil {
				if err := check(e); err != nil {
					return err
				}
			}
		}
		return nil
	}}
}

var selectors = []string{"client_id", "client_instance_id", "client_software_name", "client_software_version", "client_source_address", "client_source_port"}

// checkSelector checks an element of match: a property of clients and a regular expression for its
// value.
func checkSelector(e string) error {
	name, pattern, _ := strings.Cut(e, "=")
	name, pattern = strings.TrimSpace(name), strings.TrimSpace(pattern)
	if !slices.Contains(selectors, name) || pattern == "" || strings.Contains(strings.TrimRight(pattern, "="), "=") {
		return fmt.Errorf("%q is not NAME=PATTERN with one of the names %s", e, strings.Join(selectors, ", "))
	}
	_, err := regexp.Compile(pattern)
	if at := (*syntax.Error)(nil); errors.As(err, &at) && !slices.Contains(javaOnly, at.Code) {
		return fmt.Errorf("%q: %w", e, err)
	}
	return nil
}

// javaOnly are the errors of Go's regular expressions for syntax that may be valid in Java.
var javaOnly = []syntax.ErrorCode{
	syntax.ErrInvalidPerlOp, syntax.ErrInvalidEscape, syntax.ErrInvalidRepeatOp,
	syntax.ErrInvalidCharRange, syntax.ErrInvalidRepeatSize,
}
