package bucket

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/sync/errgroup"
)

// otherScope reports whether a write has failed because the blob has another encryption scope. The
// code depends on whether the blob, the request or both have one.
func otherScope(err error) bool {
	switch azureCode(err) {
	case "BlobUsesCustomerSpecifiedEncryption", "BlobDoesNotUseCustomerSpecifiedEncryption", "BlobCustomerSpecifiedEncryptionMismatch":
		return true
	}
	return false
}

func (a *azureBucket) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if _, err := a.admit(ctx, "create", key, size); err != nil {
		return err
	}
	w := &azureWrite{a: a, key: key, writer: rand.Text()}
	if size > onceMax {
		return a.restarting(ctx, key, content, size, w.upload)
	}
	return a.sendWhole(ctx, key, content, size, w.once)
}

// azureWrite is the creation of one blob. Like [write], it recognizes its own blob by an ID.
type azureWrite struct {
	a           *azureBucket
	key, writer string
}

func putBlob(p *part) azureRequest {
	return azureRequest{method: http.MethodPut, header: http.Header{"X-Ms-Blob-Type": {"BlockBlob"}}, body: p}
}

// once creates a blob with one request.
func (w *azureWrite) once(ctx context.Context, p *part) error {
	for r := (retries{}); ; {
		err := w.commit(ctx, putBlob(p))
		if !errors.Is(err, errRestart) {
			return err
		}
		if e := w.a.error(ctx, "create", w.key, err); !w.a.again(ctx, &r, e) {
			return e
		}
	}
}

// upload sends blocks, and then the list that makes them a blob.
func (w *azureWrite) upload(ctx context.Context, content io.Reader, size int64) error {
	err := w.a.sendParts(ctx, w.key, content, size, func(ctx context.Context, i int, p *part) error {
		_, err := w.a.call(ctx, "create", w.key, azureRequest{method: http.MethodPut, query: url.Values{"comp": {"block"}, "blockid": {w.block(i)}}, body: p})
		return err
	})
	if err != nil {
		return w.outcome(ctx, err)
	}
	list := []byte(xml.Header + "<BlockList>")
	for i := range partsOf(size) {
		list = fmt.Appendf(list, "<Latest>%s</Latest>", w.block(i))
	}
	list = append(list, "</BlockList>"...)
	return w.commit(ctx, azureRequest{method: http.MethodPut, query: url.Values{"comp": {"blocklist"}}, header: http.Header{}, body: partWith(list)})
}

// block returns the ID of a block. All uploads to a key share one set of blocks, so the ID includes
// the writer: otherwise two nodes could commit a mixture. All IDs must have the same length.
func (w *azureWrite) block(i int) string {
	return base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%.26s%07d", w.writer, i))
}

// commit sends the request that creates the blob unless it exists.
func (w *azureWrite) commit(ctx context.Context, q azureRequest) error {
	q.header.Set("If-None-Match", "*")
	q.header.Set(azureWriter, w.writer)
	_, err := w.a.call(ctx, "create", w.key, q)
	return w.outcome(ctx, err)
}

// outcome finds out who has created the blob, if err suggests that it exists: a commit also drops
// the blocks of other uploads. The error is errRestart if the blob is gone again.
func (w *azureWrite) outcome(ctx context.Context, err error) error {
	if !errors.Is(err, ErrExists) && azureCode(err) != "InvalidBlockList" && !otherScope(err) {
		return err
	}
	switch h, failed := w.a.call(ctx, "create", w.key, azureRequest{method: http.MethodHead}); {
	case errors.Is(failed, ErrNotFound) && otherScope(err):
		return err
	case errors.Is(failed, ErrNotFound):
		return errRestart
	case failed != nil:
		return failed
	case h.Get(azureWriter) != w.writer:
		return &Error{Op: "create", Bucket: w.a.Name(), Key: w.key, Kind: ErrExists}
	}
	return nil
}

func (a *azureBucket) put(ctx context.Context, key string, content []byte) error {
	q := putBlob(partWith(content))
	_, err := a.call(ctx, "replace", key, q)
	if otherScope(err) { // bucket.encryption.key has changed
		if err = a.Delete(ctx, key); err == nil {
			_, err = a.call(ctx, "replace", key, q)
		}
	}
	return err
}

// deletesInFlight bounds the requests of one Delete, which sends one for each blob.
const deletesInFlight = 16

func (a *azureBucket) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		if _, err := a.full("delete", key); err != nil {
			return err
		}
	}
	deleting, ctx := errgroup.WithContext(ctx)
	deleting.SetLimit(deletesInFlight)
	for _, key := range keys {
		deleting.Go(func() error {
			header, err := a.call(ctx, "delete", key, azureRequest{method: http.MethodDelete})
			if errors.Is(err, ErrNotFound) {
				return nil
			}
			if header.Get("X-Ms-Delete-Type-Permanent") == "false" {
				a.softDeletes.Store(true)
			}
			return err
		})
	}
	return deleting.Wait()
}

// Sweep has nothing to do: Azure removes uncommitted blocks after a week. The only way to remove
// them earlier is to delete the blob, which another node may be committing.
func (a *azureBucket) Sweep(context.Context, string, time.Time) (int, error) { return 0, nil }
