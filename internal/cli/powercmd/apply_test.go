package powercmd

import (
	"fmt"
	"os"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestNewPowerFileLeavesTheCertificateInTheSecret(t *testing.T) {
	api := fakeapi.New(&v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "power"}, Data: map[string][]byte{fileKey: []byte("old"), "ca.crt": []byte("ca")}})

	err := store(t.Context(), api.CoreV1().Secrets("ns"), "power", map[string][]byte{fileKey: []byte("new")})
	if data := fakeapi.Get[v1.Secret](api, "ns", "power").Data; err != nil || string(data[fileKey]) != "new" || string(data["ca.crt"]) != "ca" {
		t.Errorf("the Secret has %s: %v", data, err)
	}
}

// running returns an installation with an image. A file needs the larger image if it says so.
func running(image string, api *fakeapi.Server) target {
	return target{
		Instance: status.Instance{Namespace: "ha-sidecar", Release: status.Release{Name: "ha-sidecar"}}, image: image, secrets: api.CoreV1().Secrets("ns"),
		files: Files{NeedsLargerImage: func(content []byte) bool { return strings.HasPrefix(string(content), "larger") }},
	}
}

func TestAgentThatIsNotBuiltInGetsTheLargerImage(t *testing.T) {
	for _, c := range []struct{ image, file, lastWord string }{
		{"example.com:5000/ha-sidecar:1.0", "larger", "'cluster.power.image.repository=example.com:5000/ha-sidecar-agents'"},
		{"example.com/ha-sidecar:1.0", "built in", "cluster.power.secretName=power"},
		{"example.com/ha-sidecar-agents:1.0", "larger", "cluster.power.secretName=power"},
	} {
		next, err := running(c.image, fakeapi.New()).turnOn(t.Context(), map[string][]byte{fileKey: []byte(c.file)})
		if err != nil || !strings.HasSuffix(next.Command, " --set "+c.lastWord) {
			t.Errorf("with %s, the command is %s: %v", c.image, next.Command, err)
		}
	}
}

func TestFileWithWhichNoPodCouldStartIsNotStored(t *testing.T) {
	for _, c := range []struct{ image, present, want string }{
		{"ha-sidecar:1.0", "built in", "built in"},
		{"ha-sidecar-agents:1.0", "built in", "larger, new"},
		{"own-image:1.0", "larger, old", "larger, new"},
	} {
		api := fakeapi.New(&v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "power"}, Data: map[string][]byte{fileKey: []byte(c.present)}})

		_, err := running(c.image, api).update(t.Context(), "power", map[string][]byte{fileKey: []byte("larger, new")})
		if stored := string(fakeapi.Get[v1.Secret](api, "ns", "power").Data[fileKey]); stored != c.want || (err != nil) != (stored == c.present) {
			t.Errorf("with %s, the Secret has %q, want %q: %v", c.image, stored, c.want, err)
		}
	}
}

func TestPowerFileFromAPipeIsStoredWhole(t *testing.T) {
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	_, _ = in.WriteString("devices") // the comparison would fail
	_ = in.Close()

	data, err := readFiles(Files{Read: os.ReadFile}, []string{fmt.Sprint("/dev/fd/", out.Fd())})
	if string(data[fileKey]) != "devices" {
		t.Errorf("the Secret gets %q: %v", data, err)
	}
}
