// Package config defines chronik's configuration: the tables of broker, topic and group keys with
// their types, defaults and checks, and the typed values that other packages read. A key that means
// the same as one of Kafka's has Kafka's name.
//
// Every broker key of Apache Kafka is accepted. Most take effect. The keys in without_effect.txt
// are checked and otherwise ignored, with a reason. Values that request an unsupported feature are
// rejected. [translate] derives chronik's own keys from Kafka's keys for addresses, directories and
// nodes.
//
// Precedence, strongest first: values that clients set at run time, flags, --set, CHRONIK_*
// variables, the KAFKA_* variables of Kafka's container images, the file (TOML or Kafka's
// server.properties), the defaults of chronik's image, defaults. Values set at run time are stored
// in the cluster's metadata; the caller passes them in.
//
// The package reads neither files nor the environment. A [Config] in use does not change:
// [Config.WithDynamic] returns a new one. Start reading at config.go, then broker_keys.go and
// topic.go.
package config
