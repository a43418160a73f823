// Package human formats counts, lists, sizes and durations for messages and pages. Package units
// parses such values.
package human
