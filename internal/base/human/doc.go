// Package human formats counts, lists and sizes for messages. Package units parses such values.
package human
