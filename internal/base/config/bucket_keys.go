package config

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"path"
	"strings"
	"time"

	"chronik/internal/base/compat"
)

// Store configures the connection to an object store.
type Store struct {
	Endpoint string // http:// or https:// URL of the store; "" for AWS or Azure
	Region   string // "" to ask the store for its region
	// Addressing says where requests name an S3 bucket.
	Addressing Addressing
	// Instance takes the credentials from the metadata service of the machine or container.
	Instance bool
	CA       string // PEM file with the authorities that the store's certificate must come from
	// Conditional is false if the store cannot refuse to overwrite an object.
	Conditional bool
	// EncryptionKey names the KMS key or the encryption scope of new objects; "" for the store's
	// default.
	EncryptionKey string
}

// Addressing is a value of bucket.addressing.
type Addressing int

// The styles of addressing.
const (
	AddressingAuto    Addressing = iota // as the store needs it
	AddressingPath                      // https://HOST/NAME/KEY
	AddressingVirtual                   // https://NAME.HOST/KEY
)

// bucketKeys configure access to the object store that the setting "bucket" names.
var bucketKeys = []Key{
	text("bucket.endpoint", "", func(c *Config) *string { return &c.Store.Endpoint }, checkEndpoint,
		"The endpoint of an S3-compatible store other than AWS, such as MinIO, without the bucket's name. For Azure, it "+
			"replaces the account's endpoint; an emulator's endpoint ends with /ACCOUNT.").valid("https://host or http://host:port").own(),
	oneOf("bucket.addressing", []string{"auto", "path", "virtual"}, []Addressing{AddressingAuto, AddressingPath, AddressingVirtual},
		func(c *Config) *Addressing { return &c.Store.Addressing },
		"Whether S3 requests name the bucket in the path or in the host name (virtual-hosted style). auto uses the host name if "+
			"bucket.endpoint is not set, or if the store [needs it](tiering.md#stores).").own(),
	text("bucket.region", "", func(c *Config) *string { return &c.Store.Region }, nil,
		"The region of the bucket. By default the node asks the store for the region, which needs the permission s3:GetBucketLocation.").own(),
	oneOf("bucket.credentials", []string{"file", "instance"}, []bool{false, true}, func(c *Config) *bool { return &c.Store.Instance },
		"Where the bucket's [credentials](tiering.md#credentials-and-permissions) come from. file uses the variables AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY, or else the AWS profile. instance uses the identity of the machine, container or Kubernetes service "+
			"account, on AWS and Google Cloud. For [Azure](azure.md#credentials), file uses AZURE_STORAGE_KEY or "+
			"AZURE_STORAGE_SAS_TOKEN, and instance a workload identity or a managed identity.").own(),
	text("bucket.ca", "", func(c *Config) *string { return &c.Store.CA }, nil,
		"The PEM file with the CA certificates that verify the store's certificate. By default, the system's CA certificates are used.").own(),
	boolean("bucket.conditional.writes", true, func(c *Config) *bool { return &c.Store.Conditional },
		"Whether the object store supports conditional writes (If-None-Match). If true, chronik rejects a store that ignores the header. "+
			"If false, it accepts such a store and does not send the header.").own(),
	text("bucket.encryption.key", "", func(c *Config) *string { return &c.Store.EncryptionKey }, checkEncryptionKey,
		"The [customer-managed key](../features/own-keys.md) for server-side encryption of new objects: a KMS key's ID, ARN or alias in "+
			"S3, or an encryption scope in Azure. By default, the bucket's own encryption settings apply.").own(),
}

var bucketName = lazyRegexp(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)

// bucketPrefixMaxBytes limits the prefix in a bucket's URL. S3 allows 1,024 bytes for the prefix
// and chronik's object name together.
const bucketPrefixMaxBytes = 120

// ParseBucket splits the URL of a bucket. For s3://NAME/PREFIX it returns the name and the prefix,
// without slashes at its ends. For file:///DIRECTORY it returns an empty name and the directory.
// For Azure, the name is CONTAINER@HOST: see [AzureContainerOf].
func ParseBucket(value string) (name, location string, err error) {
	if directory, ok := strings.CutPrefix(value, "file://"); ok {
		if !path.IsAbs(directory) || path.Clean(directory) == "/" {
			return "", "", errors.New("a directory needs an absolute path: file:///DIRECTORY")
		}
		return "", path.Clean(directory), nil
	}
	scheme, rest, ok := strings.Cut(value, "://")
	if !ok || scheme != "s3" && scheme != "abfss" {
		return "", "", errors.New("want s3://NAME/PREFIX or file:///DIRECTORY, or for Azure " + azureForm)
	}
	_, azure := AzureContainerOf(value)
	name, prefix, _ := strings.Cut(rest, "/")
	prefix = strings.Trim(prefix, "/")
	switch {
	case scheme == "abfss" && strings.ContainsAny(rest, "?#"):
		return "", "", errors.New("the URL must not contain ? or #: put a shared access signature into AZURE_STORAGE_SAS_TOKEN")
	case scheme == "abfss" && !azure:
		return "", "", errors.New("want " + azureForm + ", with the names of the container and the account in lower case")
	case !azure && strings.Contains(name, "@"): // do not print the value: it contains a secret
		return "", "", errors.New("the URL must not contain credentials: set bucket.credentials")
	case !azure && !bucketName().MatchString(name):
		return "", "", fmt.Errorf("%q is not the name of a bucket: want s3://NAME/PREFIX", name)
	case len(prefix) > bucketPrefixMaxBytes:
		return "", "", fmt.Errorf("the prefix has %d bytes, limit %d", len(prefix), bucketPrefixMaxBytes)
	case prefix != "" && prefix != path.Clean(prefix) || strings.HasPrefix(prefix, "."):
		return "", "", fmt.Errorf("the prefix %q has an empty element, or one that is . or .. only", prefix)
	}
	return name, prefix, nil
}

func checkBucket(value string) error {
	if value == "" {
		return nil
	}
	_, _, err := ParseBucket(value)
	return err
}

func checkEndpoint(value string) error {
	u, err := url.Parse(value)
	if value != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" ||
		u.Host == "" || u.User != nil || u.RawQuery != "") {
		return errors.New("want https://host or http://host:port, without credentials or a query")
	}
	return nil
}

// OmitsEncryptionKey reports whether the node has a bucket, but no setting says with which key the
// store encrypts. An empty value says so, too.
func (c *Config) OmitsEncryptionKey() bool {
	_, given := c.set["bucket.encryption.key"]
	return !given && c.Bucket != ""
}

func checkEncryptionKey(value string) error {
	if len(value) > 2048 || strings.ContainsFunc(value, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("want the ID, ARN or alias of a KMS key, or the name of an encryption scope")
	}
	return nil
}

// checkStore returns an error if the store's settings do not fit the bucket.
func (c *Config) checkStore() error {
	s := c.Store
	endpoint, err := url.Parse(s.Endpoint)
	if err != nil {
		return checkEndpoint(s.Endpoint)
	}
	if s.Addressing != AddressingAuto && !strings.HasPrefix(c.Bucket, "s3://") {
		return errors.New("bucket.addressing is only for S3: remove it, or set bucket=s3://NAME/PREFIX")
	}
	if _, err := netip.ParseAddr(endpoint.Hostname()); err == nil && s.Addressing == AddressingVirtual {
		return errors.New("bucket.addressing=virtual needs a host name in bucket.endpoint, not an IP address")
	}
	if container, ok := AzureContainerOf(c.Bucket); ok {
		return container.check(s, endpoint)
	}
	if strings.Trim(endpoint.Path, "/") != "" {
		return errors.New("bucket.endpoint: want https://host or http://host:port, without a path")
	}
	if !strings.HasPrefix(c.Bucket, "s3://") && s.EncryptionKey != "" {
		return errors.New("bucket.encryption.key needs a bucket in S3 or Azure; for a directory, encrypt its file system")
	}
	if !strings.HasPrefix(c.Bucket, "s3://") && (s.Endpoint != "" || s.Instance || s.CA != "" || s.Region != "") {
		return errors.New("bucket.endpoint, bucket.region, " +
			"bucket.credentials and bucket.ca need a bucket in an S3-compatible store: set bucket=s3://NAME/PREFIX")
	}
	return nil
}

// Tiering configures how this node moves sealed segments to the bucket and reads them there.
type Tiering struct {
	Bucket        string // the bucket's URL; empty for none
	Store         Store  // the connection to the bucket's object store
	RemoteStorage bool   // topics can have remote.storage.enable

	RemoteCopyBytesPerSecond  int64
	RemoteFetchBytesPerSecond int64
	RemoteCopiers             int // maximum number of concurrent uploads
	RemoteReaders             int // maximum number of concurrent downloads
	RemoteFetchMaxWait        time.Duration
	RemoteListOffsetsTimeout  time.Duration
	RemoteTaskInterval        time.Duration
	BucketCacheBytes          int64
}

const systemEnable = "remote.log.storage.system.enable"

// tierKeys configure tiered storage. They have the names of Kafka's keys where these exist.
var tierKeys = []Key{
	text("bucket", "", func(c *Config) *string { return &c.Bucket }, checkBucket,
		"The object storage location for tiered storage, backups and tables: s3://NAME/PREFIX, `"+azureForm+"` or file:///DIRECTORY. Set the same value on all nodes of a cluster.").
		valid("a URL with s3://, abfss:// or file://").own(),
	boolean(systemEnable, false, func(c *Config) *bool { return &c.RemoteStorage },
		"Whether topics may use tiered storage. By default, they may if bucket is set."),
	number("remote.log.manager.copy.max.bytes.per.second", Long, math.MaxInt64, 1, math.MaxInt64, func(c *Config) *int64 { return &c.RemoteCopyBytesPerSecond },
		"The maximum rate at which this node uploads segments, in bytes per second.").dynamic(),
	number("remote.log.manager.fetch.max.bytes.per.second", Long, math.MaxInt64, 1,
		math.MaxInt64, func(c *Config) *int64 { return &c.RemoteFetchBytesPerSecond },
		"The maximum rate at which this node downloads records for consumers, in bytes per second.").dynamic(),
	number("remote.log.manager.copier.thread.pool.size", Int, 10, 1, math.MaxInt32, func(c *Config) *int { return &c.RemoteCopiers },
		"The maximum number of concurrent segment uploads.").dynamic(),
	number("remote.log.reader.threads", Int, 10, 1, math.MaxInt32, func(c *Config) *int { return &c.RemoteReaders },
		"The maximum number of concurrent downloads. Each takes 1 MiB of memory.").dynamic(),
	number("bucket.cache.bytes", Long, 1024*mib, 64*mib, math.MaxInt64, func(c *Config) *int64 { return &c.BucketCacheBytes },
		"The size of the disk cache for tiered records, in bytes. The cache is in the data directory, is cleared at startup, and shrinks "+
			"if disk space is low. A consumer needs 8 MiB per partition that it reads from the bucket, and up to 40 MiB for full throughput.").own().dynamic(),
	duration("remote.fetch.max.wait.ms", Int, 500, 1, func(c *Config) *time.Duration { return &c.RemoteFetchMaxWait },
		"The maximum time that a Fetch waits for records from the bucket, in milliseconds. "+
			"After that it returns none; the download continues, and the client asks again.").dynamic(),
	duration("remote.list.offsets.request.timeout.ms", Long, 30_000, 1, func(c *Config) *time.Duration { return &c.RemoteListOffsetsTimeout },
		"The timeout for looking up an offset by timestamp in tiered storage, in milliseconds.").dynamic(),
	duration("remote.log.manager.task.interval.ms", Long, 30_000, 1, func(c *Config) *time.Duration { return &c.RemoteTaskInterval },
		"The interval between checks for segments to upload and for expired ones in the bucket, in milliseconds."),
}

func (c *Config) checkTiering() error {
	if err := c.checkStore(); err != nil {
		return err
	}
	if c.Backup && c.Bucket == "" {
		return errors.New("backup.enable=true needs a bucket: set bucket=s3://NAME/PREFIX or bucket=file:///DIRECTORY on all nodes")
	}
	if c.AwaitRestore && c.Bucket == "" {
		return errors.New("restore.await=true needs a bucket: set bucket to that of the lost cluster")
	}
	if c.BackupKeep > 0 && c.Bucket == "" {
		return errors.New("backup.keep.ms needs a bucket: set bucket=s3://NAME/PREFIX or bucket=file:///DIRECTORY on all nodes")
	}
	if !c.RemoteStorage {
		return nil
	}
	if c.Bucket == "" {
		return fmt.Errorf("%s=true needs a bucket: set bucket=s3://NAME/PREFIX or bucket=file:///DIRECTORY", systemEnable)
	}
	return c.Topic.checkLocalRetention()
}

// LocalRetention returns how long, in milliseconds, and up to which size records stay on the nodes'
// disks after they were uploaded; -1 for no limit. It is at most the retention of the whole log.
func (t *Topic) LocalRetention() (millis, bytes int64) {
	return localLimit(t.LocalRetentionMillis, t.RetentionMillis), localLimit(t.LocalRetentionBytes, t.RetentionBytes)
}

// asTotal is the special value of local.retention.ms and local.retention.bytes that means "the same
// as retention.ms or retention.bytes".
const asTotal = -2

func localLimit(local, total int64) int64 {
	total = max(total, -1)
	switch {
	case local == asTotal || local > total && total >= 0 || local == -1:
		return total
	}
	return local
}

func (t *Topic) checkLocalRetention() error {
	for _, r := range []struct {
		key          string
		local, total int64
	}{{"retention.ms", t.LocalRetentionMillis, t.RetentionMillis}, {"retention.bytes", t.LocalRetentionBytes, t.RetentionBytes}} {
		if r.total >= 0 && r.local != asTotal && (r.local == -1 || r.local > r.total) {
			return fmt.Errorf("local.%s=%d is more than %s=%d; want at most that, or -2 for the same", r.key, r.local, r.key, r.total)
		}
		if t.RemoteCopyDisabled && r.local != asTotal && r.local != r.total {
			return fmt.Errorf("remote.log.copy.disable=true: nothing more is uploaded, "+
				"so local.%s=%d must be -2 or the same as %s=%d", r.key, r.local, r.key, r.total)
		}
	}
	return nil
}

// checkTiered returns an error if a topic with remote.storage.enable cannot have these values.
func (t *Topic) checkTiered() error {
	if !t.RemoteStorage {
		return nil
	}
	if t.CleanupPolicy.Compact {
		return errors.New("remote.storage.enable=true: compacted topics stay on the nodes' disks; " +
			"only topics with cleanup.policy=delete, or none, can have remote storage")
	}
	return t.checkLocalRetention()
}

// CheckTopicHere returns an error if a topic key has a valid value that asks for a feature which
// this node is not configured to provide.
func (c *Config) CheckTopicHere(name, value string) error {
	if name == TableKey && strings.TrimSpace(value) == TableIceberg {
		switch {
		case c.Bucket == "":
			return errors.New("chronik.table=iceberg needs a bucket: set the broker key bucket on all nodes")
		case !c.Store.Conditional:
			return errors.New("chronik.table=iceberg needs a store that can refuse to overwrite an " +
				"object (bucket.conditional.writes=true): otherwise records could be in the table twice")
		}
	}
	if name == viaKey && strings.EqualFold(strings.TrimSpace(value), viaBucket) && c.Bucket == "" {
		return errors.New("chronik.replication.via=bucket needs a bucket: set the broker key bucket on all nodes")
	}
	if name == remoteStorageKey && strings.EqualFold(strings.TrimSpace(value), "true") && !c.RemoteStorage {
		return errors.New("remote.storage.enable=true needs a bucket: set the broker key bucket on all nodes")
	}
	return c.checkDedupFits(name, value)
}

const (
	remoteStorageKey = "remote.storage.enable"
	viaKey           = "chronik.replication.via"
	viaBucket        = "bucket"
)

// CheckTieringOff returns an error if a change of a topic's overrides disables remote storage but
// would leave its records in the bucket.
func (c *Config) CheckTieringOff(before, after map[string]string) error {
	was, _ := c.ResolveTopic(before)
	is, _ := c.ResolveTopic(after)
	if !was.RemoteStorage || is.RemoteStorage || is.RemoteDeleteOnDisable {
		return nil
	}
	return errors.New("remote.storage.enable=false: the bucket has records of this topic. To delete them, set remote.log.delete.on.disable=true as well. " +
		"To keep them and upload no more, set remote.storage.enable=true and remote.log.copy.disable=true")
}

// backupKeys are the keys of package backup.
var backupKeys = []Key{
	boolean("backup.enable", false, func(c *Config) *bool { return &c.Backup },
		"Whether the records of all topics are [backed up to the bucket](../operate/recovery.md#back-up-all-topics). `chronik backup on` "+
			"sets it for all brokers. `true` in a node's configuration file does the same, unless it is already set for the whole cluster.").
		dynamic().own(),
	duration("backup.interval.ms", Long, minute, 1000, func(c *Config) *time.Duration { return &c.BackupInterval },
		"How often changed cluster metadata and consumer offsets are backed up to the bucket, in milliseconds. `chronik restore` reads "+
			"these backups.").
		dynamic().own(),
	duration("backup.keep.ms", Long, 0, 0, func(c *Config) *time.Duration { return &c.BackupKeep },
		"How long deleted records and topics [can be restored](../operate/recovery.md#undo-a-deletion), in milliseconds. "+
			"Turning backups on sets it to one day for all brokers, unless you have stated a value. A value in a node's "+
			"configuration file applies unless you have set one for the whole cluster.").
		dynamic().own(),
	boolean("restore.await", false, func(c *Config) *bool { return &c.AwaitRestore },
		"Whether a new, empty cluster [keeps Kafka clients waiting](recovery.md#clients-during-a-restore) until `chronik restore` "+
			"has finished. Set it on all nodes that replace a lost cluster. It has no effect after the restore.").
		own(),
	regionInterval(),
	text("bucket.directory", "", func(c *Config) *string { return &c.BucketDirectory }, directoryName,
		"The cluster's directory in the bucket, by default the cluster's ID. `chronik restore` "+
			"sets it to the directory of the lost cluster. It cannot change while topics use the bucket.").
		valid("a cluster ID").dynamic().own(),
	text("region.follows", "", func(c *Config) *string { return &c.RegionFollows }, directoryName,
		"On a standby cluster, the primary's directory in the bucket. `chronik region follow` sets it.").
		valid("a cluster ID").dynamic().own(),
	text("region.promote", "", discard[string], directoryName,
		"On a standby cluster that is being promoted, the ID of the primary that it replaces. `chronik region "+
			"promote` sets it.").valid("a cluster ID").dynamic().own(),
	text("region.restores", "", discard[string], onlyTrue,
		"`true` while a restore is loading the backup of the cluster named in `region.follows`. `chronik "+
			"restore` sets it.").valid("true").dynamic().own(),
	text("region.accept.loss", "", discard[string], nil,
		"The topics that a restore or promotion may bring back with incomplete transactions or deleted keys. `--accept-loss` sets it.").
		valid("topic names, or *").dynamic().own(),
	text("region.discards", "", discard[string], onlyTrue,
		"`true` while a standby cluster removes records that the primary has lost. `chronik region discard` "+
			"sets it.").valid("true").dynamic().own(),
	text("region.erases", "", discard[string], nil,
		"The topics whose kept copies a standby cluster is erasing. `chronik region erase` sets it.").
		valid("topic names").dynamic().needs(compat.Refills).own(),
}

func onlyTrue(value string) error {
	if value != "" && value != "true" {
		return fmt.Errorf("%.20q is not true", value)
	}
	return nil
}

func regionInterval() Key {
	k := duration("region.publish.interval.ms", Long, 0, 0, func(c *Config) *time.Duration { return &c.RegionPublishInterval },
		"How often new records are uploaded to object storage for a standby cluster in a [second region](../features/region.md), in "+
			"milliseconds. 0 disables publishing, unless `backup.enable` is true: new records are then published every 5 s.").
		valid("0, or at least 1000").dynamic().own()
	set := k.set
	k.set = func(c *Config, value string) error {
		next := *c
		if err := set(&next, value); err != nil {
			return err
		}
		if d := next.RegionPublishInterval; d > 0 && d < time.Second {
			return fmt.Errorf("%d is out of range, want 0, or at least 1000", d.Milliseconds())
		}
		c.RegionPublishInterval = next.RegionPublishInterval
		return nil
	}
	return k
}

func directoryName(name string) error {
	if len(name) > 100 || name != "" && (name[0] == '.' || strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-_.", r)
	})) {
		return fmt.Errorf("%.110q is not a cluster ID", name)
	}
	return nil
}
