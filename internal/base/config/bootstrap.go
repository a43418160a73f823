package config

import (
	"strings"

	"chronik/internal/base/lists"
)

// SplitBootstrap returns the addresses in a value of bootstrap.servers, each as [BootstrapAddress]
// returns it.
func SplitBootstrap(value string) []string { return lists.Map(SplitList(value), BootstrapAddress) }

// BootstrapAddress drops the protocol or listener name of an address such as
// PLAINTEXT://kafka:9092, which Kafka's clients ignore too. A URL of HTTP stays, to be refused: it
// names another port.
func BootstrapAddress(address string) string {
	name, rest, ok := strings.Cut(address, "://")
	if !ok || name == "" || rest == "" || strings.EqualFold(name, "http") || strings.EqualFold(name, "https") {
		return address
	}
	return strings.TrimRight(rest, "/")
}
