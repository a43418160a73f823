package bucket

import (
	"errors"
	"io/fs"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

var (
	errNoCredentials  = errors.New("no credentials")
	errBadCredentials = errors.New("the credentials file is not usable")
)

// keys provides the credentials: those of the machine's role if instance is set, else those of the
// environment or of the shared credentials file. Only instance asks a metadata service.
type keys struct {
	instance bool
	metadata string // the address of the metadata service; "" for the usual one
	from     credentials.Provider
	expires  bool
}

func (k *keys) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	k.expires = k.instance
	if k.instance {
		k.from = &credentials.IAM{Endpoint: k.metadata}
		return k.from.RetrieveWithCredContext(cc)
	}
	k.from = &credentials.EnvAWS{}
	value, err := k.from.RetrieveWithCredContext(cc)
	if err == nil && value.AccessKeyID != "" && value.SecretAccessKey != "" {
		return value, nil
	}
	k.from = &credentials.FileAWSCredentials{}
	value, err = k.from.RetrieveWithCredContext(cc)
	k.expires = !value.Expiration.IsZero()
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && value.AccessKeyID == "":
		return credentials.Value{}, errNoCredentials
	case err != nil: // the error may cite the file
		return credentials.Value{}, errBadCredentials
	}
	return value, nil
}

func (k *keys) Retrieve() (credentials.Value, error) { return k.RetrieveWithCredContext(nil) }

// IsExpired is false for keys without an expiry time: they are read again after the store has
// refused them.
func (k *keys) IsExpired() bool { return k.from == nil || k.expires && k.from.IsExpired() }

// AWSKeys returns this node's AWS credentials, from the same places as for a bucket.
func AWSKeys(instance bool) (id, secret, sessionToken string, err error) {
	v, err := credentials.New(&keys{instance: instance}).GetWithContext(nil)
	return v.AccessKeyID, v.SecretAccessKey, v.SessionToken, err
}
