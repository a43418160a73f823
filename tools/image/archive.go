package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	_ "crypto/sha256" // for package digest
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// The images have Docker's media types, because Podman ignores the health check of an image with
// those of OCI.
const (
	manifestType = "application/vnd.docker.distribution.manifest.v2+json"
	configType   = "application/vnd.docker.container.image.v1+json"
	layerType    = "application/vnd.docker.image.rootfs.diff.tar.gzip"
)

// archive is an OCI image layout with one image for each architecture.
type archive struct {
	name    string // of the image after it is loaded, as REPOSITORY:TAG
	created time.Time
	files   map[string][]byte
	images  []oci.Descriptor
}

// image is oci.Image with a health check.
type image struct {
	oci.Image
	Config config `json:"config"`
}

func blobName(d oci.Descriptor) string {
	return path.Join(oci.ImageBlobsDir, d.Digest.Algorithm().String(), d.Digest.Encoded())
}

func (a *archive) addBlob(mediaType string, content []byte) oci.Descriptor {
	d := oci.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	a.files[blobName(d)] = content
	return d
}

func asJSON(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err) // all values are plain data
	}
	return text
}

// addImage adds an image with a layer for each copied directory of root.
func (a *archive) addImage(s *stage, arch, root string) error {
	platform := oci.Platform{OS: "linux", Architecture: arch}
	img := image{Image: oci.Image{Created: &a.created, Platform: platform, RootFS: oci.RootFS{Type: "layers"}}, Config: s.config}
	manifest := oci.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: manifestType}
	var layers []string
	for _, c := range s.copies {
		var packed bytes.Buffer
		zip, plain := gzip.NewWriter(&packed), digest.Canonical.Digester()
		if err := errors.Join(a.writeLayer(io.MultiWriter(zip, plain.Hash()), filepath.Join(root, c.from), c), zip.Close()); err != nil {
			return err
		}
		layer := a.addBlob(layerType, packed.Bytes())
		img.RootFS.DiffIDs = append(img.RootFS.DiffIDs, plain.Digest())
		manifest.Layers, layers = append(manifest.Layers, layer), append(layers, blobName(layer))
	}
	manifest.Config = a.addBlob(configType, asJSON(img))
	d := a.addBlob(manifestType, asJSON(manifest))
	d.Platform = &platform
	// Docker's classic image store reads only this file, and holds one architecture for each name.
	if len(a.images) == 0 || arch == runtime.GOARCH {
		a.files["manifest.json"] = asJSON([]map[string]any{
			{"Config": blobName(manifest.Config), "RepoTags": []string{a.name}, "Layers": layers},
		})
	}
	a.images = append(a.images, d)
	return nil
}

func (a *archive) writeLayer(to io.Writer, dir string, owner copied) error {
	w, files := tar.NewWriter(to), os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		h := &tar.Header{Name: name, Mode: int64(info.Mode().Perm()), Uid: owner.uid, Gid: owner.gid, ModTime: a.created}
		if info.Mode()&fs.ModeSticky != 0 {
			h.Mode |= 0o1000
		}
		if entry.IsDir() {
			h.Name, h.Typeflag = name+"/", tar.TypeDir
			return w.WriteHeader(h)
		}
		if entry.Type() == fs.ModeSymlink {
			h.Typeflag = tar.TypeSymlink
			if h.Linkname, err = fs.ReadLink(files, name); err != nil {
				return err
			}
			return w.WriteHeader(h)
		}
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		return writeFile(w, h, content)
	})
	return errors.Join(err, w.Close())
}

func writeFile(w *tar.Writer, h *tar.Header, content []byte) error {
	h.Typeflag, h.Size = tar.TypeReg, int64(len(content))
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}

// encode names the index of all images, and returns the layout as a tar file.
func (a *archive) encode() ([]byte, error) {
	index := func(manifests ...oci.Descriptor) []byte {
		return asJSON(oci.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: oci.MediaTypeImageIndex, Manifests: manifests})
	}
	all := a.addBlob(oci.MediaTypeImageIndex, index(a.images...))
	_, tag, _ := strings.Cut(a.name, ":")
	all.Annotations = map[string]string{
		oci.AnnotationRefName: tag, "io.containerd.image.name": "docker.io/library/" + a.name,
	}
	a.files[oci.ImageIndexFile] = index(all)
	a.files[oci.ImageLayoutFile] = asJSON(oci.ImageLayout{Version: oci.ImageLayoutVersion})
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(a.files)) {
		if err := writeFile(w, &tar.Header{Name: name, Mode: 0o644, ModTime: a.created}, a.files[name]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}
