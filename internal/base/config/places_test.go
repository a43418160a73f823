package config

import (
	"reflect"
	"strings"
	"testing"
)

// otherValue returns a valid value of a topic default that changes a topic's configuration, or "".
func otherValue(k *Key) string {
	for _, value := range append([]string{"4", "2097152", "0.25", "true", "false", "compact"}, SplitList(k.Valid)...) {
		c, err := New(map[string]Setting{k.Name: {Value: value}})
		if err == nil && value != k.Default && (k.NoEffect != "" || !reflect.DeepEqual(c.Topic, Default().Topic)) {
			return value
		}
	}
	return ""
}

// Wherever a topic default is set, the value that DescribeConfigs shows is the one that applies.
func TestTopicDefaultsInEveryPlace(t *testing.T) {
	for _, k := range BrokerKeys() {
		if k.Topic == "" || k.Name == uncleanElection { // which can only be false
			continue
		}
		value := otherValue(&k)
		if value == "" {
			t.Errorf("%s: no value to try", k.Name)
			continue
		}
		variable := strings.ToUpper(strings.ReplaceAll(k.Name, ".", "_")) + "=" + value
		places := map[string]Layers{
			"file":     {Start: loaded(t, kafkaFileOf(k.Name+"="+value+" \n"))},
			"variable": {Start: loaded(t, environOf("CHRONIK_"+variable))},
		}
		if !k.Own {
			places["Kafka's variable"] = Layers{Start: loaded(t, environOf("KAFKA_NODE_ID=1 KAFKA_"+variable))}
		}
		if k.Dynamic {
			places["all brokers"] = Layers{Start: Default(), AllBrokers: map[string]string{k.Name: value}}
			places["this broker"] = Layers{Start: Default(), ThisBroker: map[string]string{k.Name: value}}
		}
		for place, layers := range places {
			shown := layers.Topic(TopicKey(k.Topic), nil)
			onTopic, err := Default().ResolveTopic(map[string]string{k.Topic: shown.Value})
			if err != nil {
				t.Fatal(err)
			}
			now, err := layers.Start.WithDynamic(layers.AllBrokers, layers.ThisBroker)
			if err != nil || shown.Source == FromDefault || !reflect.DeepEqual(now.Topic, onTopic) {
				t.Errorf("%s=%s in %s: shown as %q from source %v, which is not what applies (%v)", k.Name, value, place, shown.Value, shown.Source, err)
			}
		}
	}
}

func TestSessionTimeoutWithoutMinimum(t *testing.T) {
	if c := loaded(t, kafkaFileOf("group.min.session.timeout.ms=0")); c.GroupMinSessionTimeout != 0 {
		t.Errorf("the minimum is %v", c.GroupMinSessionTimeout)
	}
}

func TestIssuerTrustStore(t *testing.T) {
	const file = `listeners=SASL_PLAINTEXT://127.0.0.1:1
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=a.OAuthBearerLoginModule required \
    ssl.truststore.location="/issuer.jks" ssl.truststore.password="secret";
`
	if o := loaded(t, kafkaFileOf(file)).SecurityOf(0).OAuth; o.CA != "/issuer.jks" || o.CAPasswords.Trust != "secret" {
		t.Errorf("the module's store is not used: %+v", o)
	}
	if o := loaded(t, kafkaFileOf(file+IssuerCAKey+"=/issuer.pem")).SecurityOf(0).OAuth; o.CA != "/issuer.pem" {
		t.Errorf("the module's store overrides %s: %+v", IssuerCAKey, o)
	}
}
