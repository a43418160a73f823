// Package takeover is the code that `chronik restore` and `chronik region promote` share: it
// chooses a backup, plans its restore, and reports what was taken over and what is lost. Start
// reading at takeover.go.
package takeover
