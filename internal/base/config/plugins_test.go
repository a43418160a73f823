package config

import (
	"strings"
	"testing"
)

func TestLoginPlugins(t *testing.T) {
	const (
		builder   = "principal.builder.class="
		validator = "sasl.oauthbearer.jwt.validator.class="
		logins    = "kafka=staff=sasl://:1"
	)
	for settings, refused := range map[string]bool{
		logins + " " + builder + "com.example.Mine":                                      true,
		"acl=true " + builder + "com.example.Mine":                                       true,
		logins + " " + builder + "com.example.DefaultKafkaPrincipalBuilder":              true,
		logins + " " + validator + "com.example.Mine":                                    true,
		logins + " listener.name.staff." + builder + "com.example.Mine":                  true,
		logins + " listener.name.staff.oauthbearer." + validator + "com.example.Mine":    true,
		logins + " listener.name.controller." + builder + "com.example.Mine":             false,
		logins + " " + builder + BrokerKey("principal.builder.class").Default:            false,
		logins + " " + validator + kafkaSecurity + "oauthbearer.BrokerJwtValidator":      false,
		logins + " " + validator + BrokerKey(strings.TrimSuffix(validator, "=")).Default: false,
		logins + " " + builder: false,
		builder + "com.example.Mine " + validator + "com.example.Mine": false,
	} {
		_, err := Load(Sources{Set: strings.Fields(settings)})
		if refused != (err != nil) || refused && !strings.Contains(err.Error(), "there are no plug-ins") {
			t.Errorf("%s: %v", settings, err)
		}
	}
}

func TestStoredLoginPluginStopsNothing(t *testing.T) {
	c, err := Load(Sources{Set: []string{"acl=true"}})
	if err != nil {
		t.Fatal(err)
	}
	now, err := c.WithDynamic(map[string]string{"principal.builder.class": "com.example.Mine"}, nil)
	if err != nil || now.Topic.KeepsAll {
		t.Errorf("a stored class: %v", err)
	}
}
