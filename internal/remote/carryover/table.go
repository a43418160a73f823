package carryover

// Each broker setting with an effect is in one of these lists, or in testdata/local.txt if it
// decides neither what is kept nor who gets in. A test fails for a setting that is in none.

// carried settings become cluster-wide settings of the restored cluster.
var carried = []string{
	"group.max.idle.ms",
	"log.cleaner.delete.retention.ms",
	"log.cleaner.max.compaction.lag.ms",
	"log.cleaner.min.cleanable.ratio",
	"log.cleaner.min.compaction.lag.ms",
	"log.cleanup.policy",
	"log.message.timestamp.after.max.ms",
	"log.message.timestamp.before.max.ms",
	"log.message.timestamp.type",
	"log.retention.bytes",
	"log.retention.ms",
	"log.roll.ms",
	"message.max.bytes",
	"producer.id.expiration.ms",
	"errors.deadletterqueue.auto.create.topics.enable",
	"errors.deadletterqueue.topic.name.prefix",
	"schemas.safe.delete",
}

// required settings must be in the new nodes' configuration if they were in the old nodes'.
var required = []string{
	// What is kept.
	"bucket.encryption.key",
	"delete.topic.enable",
	"group.share.delivery.count.limit",
	"log.cleaner.enable",
	"offsets.retention.minutes",
	"transactional.id.expiration.ms",

	// Who gets in.
	"acl",
	"allow.everyone.if.no.acl.found",
	"cluster.tls",
	"connections.max.reauth.ms",
	"delegation.token.expiry.time.ms",
	"delegation.token.max.lifetime.ms",
	"http.changes",
	"http.login.failures.max",
	"http.oidc.client.id",
	"http.oidc.issuer",
	"http.oidc.required.claims",
	"http.oidc.roles.claim.name",
	"http.oidc.scopes",
	"http.oidc.sub.claim.name",
	"http.oidc.token",
	"http.reads.authorize",
	"kafka",
	"max.connections.per.ip",
	"max.connections.per.ip.overrides",
	"sasl.enabled.mechanisms",
	"sasl.kerberos.principal.to.local.rules",
	"sasl.kerberos.service.name",
	"sasl.oauthbearer.clock.skew.seconds",
	"sasl.oauthbearer.expected.audience",
	"sasl.oauthbearer.expected.issuer",
	"sasl.oauthbearer.required.claims",
	"sasl.oauthbearer.roles.claim.name",
	"sasl.oauthbearer.sub.claim.name",
	"ssl.client.auth",
	"ssl.enabled.protocols",
	"ssl.principal.mapping.rules",
	"super.users",
}

// private settings are required, too. Their values are secret or belong to a machine, so a backup
// says only that they were set.
var private = []string{
	"audit.log",
	"delegation.token.secret.key",
	"http.admin.ca",
	"http.admin.tokens",
	"http.oidc.client.secret",
	"sasl.jaas.config",
	"sasl.kerberos.keytab",
	"sasl.kerberos.principal",
}

// noted settings are only reported if they differ. Their right value depends on the new machines,
// or their default loses nothing.
var noted = []string{
	"auto.create.topics.enable",
	"disk.full.retention.ms",
	"log.sync",
	"max.decompressed.message.bytes",
	"min.insync.replicas",
	"region.publish.interval.ms",
	"table.value",
}
