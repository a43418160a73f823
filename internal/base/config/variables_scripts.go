package config

import (
	"fmt"
	"slices"
	"strings"
)

// secretsDirectory is where Apache's and Confluent's images look for key stores.
const secretsDirectory = "/etc/kafka/secrets/"

// scriptVariables handles the variables that the start scripts of Kafka's images interpret. It
// returns the lines of server.properties that they stand for, and then the other variables.
func (l *loading) scriptVariables(given forImages, host Host) []variable {
	var lines, others []variable
	variables, logins := given.variables, variable{name: given.logins, value: given.logins}
	for _, v := range variables {
		line := func(key, value string) { lines = append(lines, variable{name: v.name, key: key, value: value}) }
		var err error
		switch listener := clientAuthVariable().FindStringSubmatch(v.name); {
		case v.name == clusterID || v.name == "KAFKA_KRAFT_CLUSTER_ID":
			l.ignore(v, "the cluster chooses a unique ID, which chronik cluster status shows")
		case v.name == createTopics:
			l.ignore(v, createTopicsWhy)
		case v.name == "KAFKA_SSL_KEYSTORE_FILENAME" || v.name == "KAFKA_SSL_TRUSTSTORE_FILENAME":
			line(strings.TrimSuffix(v.key, "filename")+"location", secretsDirectory+v.value)
		case v.name == "KAFKA_TLS_CLIENT_AUTH":
			line("ssl.client.auth", v.value)
		case listener != nil:
			line(listenerPrefix+strings.ToLower(listener[1])+".ssl.client.auth", v.value)
		case v.name == initialControllers:
			line(quorumVoters, directoryID().ReplaceAllString(v.value, "$1"))
		case v.key == quorumVoters && voterWithoutHost().MatchString(v.value): // Kafka then connects to itself
			line(quorumVoters, voterWithoutHost().ReplaceAllString(v.value, "$1@localhost:$2"))
		case v.name == clientUsersName:
			var module string
			module, err = clientUsers(v.value, variables, host)
			line("sasl.jaas.config", module)
			line("sasl.enabled.mechanisms", Plain+","+ScramSHA256+","+ScramSHA512)
		case v.name == clientPasswords || v.name == clientPasswords+"_FILE":
			if !slices.ContainsFunc(variables, func(v variable) bool { return v.name == clientUsersName }) {
				l.ignore(v, clientUsersName+" is not set")
			} else if v.name == clientPasswords && slices.ContainsFunc(variables, func(v variable) bool { return v.name == clientPasswords+"_FILE" }) {
				l.ignore(v, "overridden by "+clientPasswords+"_FILE")
			}
		case v.name == "KAFKA_OPTS" && loginFile(v.value) != "":
			logins = variable{name: v.name, value: loginFile(v.value)}
		case strings.HasSuffix(v.name, "_OPTS") || strings.HasPrefix(v.name, "KAFKA_JMX_") || strings.HasPrefix(v.name, "KAFKA_LOG4J_"):
			l.ignore(v, "there is no JVM")
		default:
			v.value = unescaped(v.value)
			others = append(others, v)
		}
		if err != nil {
			l.errs = append(l.errs, fmt.Errorf("%s: %w", v.name, err))
		}
	}
	if logins.name != "" {
		lines = append(lines, l.logins(logins, host)...)
	}
	// If the user has a variable for the key, it silently replaces the default of the scripts.
	lines = slices.DeleteFunc(lines, func(line variable) bool {
		return line.key == "sasl.enabled.mechanisms" && slices.ContainsFunc(others, func(v variable) bool { return v.key == line.key })
	})
	return append(lines, others...)
}

var (
	clientAuthVariable = lazyRegexp(`^KAFKA_TLS_(.+)_CLIENT_AUTH$`)
	voterWithoutHost   = lazyRegexp(`^(\d+)@(?:0\.0\.0\.0)?:(\d+)$`)
	directoryID        = lazyRegexp(`(:\d+):[\w-]+`) // the end of ID@host:port:DIRECTORY
)

const (
	initialControllers = "KAFKA_INITIAL_CONTROLLERS"
	clientUsersName    = "KAFKA_CLIENT_USERS"
	clientPasswords    = "KAFKA_CLIENT_PASSWORDS"
)

// clientUsers returns a login module with Bitnami's lists of users and passwords. Bitnami's default
// password is public, and does not apply.
func clientUsers(users string, variables []variable, host Host) (string, error) {
	split := func(list string) []string {
		return strings.FieldsFunc(list, func(r rune) bool { return strings.ContainsRune(",; \r\n", r) })
	}
	var passwords []string
	for _, v := range variables {
		if v.name == clientPasswords+"_FILE" {
			text, err := host.ReadFile(v.value)
			if err != nil {
				return "", fmt.Errorf("%s: %w", v.name, err)
			}
			passwords = split(string(text))
			break
		} else if v.name == clientPasswords {
			passwords = split(v.value)
		}
	}
	names := split(users)
	if len(names) != len(passwords) {
		return "", fmt.Errorf("%d users, but %d passwords in %s: want one for each user, separated by commas", len(names), len(passwords), clientPasswords)
	}
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace
	module := "PlainLoginModule required"
	for i, name := range names {
		module += fmt.Sprintf(` "%s%s"="%s"`, userOption, escape(name), escape(passwords[i]))
	}
	return module + ";", nil
}
