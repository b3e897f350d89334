package agentspec

import (
	"slices"
	"time"
)

// The names of the platforms, as written after "agent:" in the power file.
const (
	Redfish = "redfish"
	Proxmox = "proxmox"
	VSphere = "vsphere"
	Hetzner = "hetzner"
	AWS     = "aws"
)

// The names of the parameters, which are those of ClusterLabs' agents where these have one.
const (
	IP           = "ip"
	IPPort       = "ipport"
	Endpoint     = "endpoint"
	Region       = "region"
	Plug         = "plug"
	SystemsURI   = "systems_uri"
	Username     = "username"
	Password     = "password"
	Token        = "token"
	AccessKey    = "access_key"
	SecretKey    = "secret_key"
	CACert       = "cacert"
	SSLInsecure  = "ssl_insecure"
	PowerTimeout = "power_timeout"
)

// ProxmoxHeaderPrefix begins the header with a token. Users paste it along with the token.
const ProxmoxHeaderPrefix = "PVEAPIToken="

// Platform describes one agent.
type Platform struct {
	Name       string
	Parameters []Parameter
	// Timeout is the default limit for one call.
	Timeout time.Duration
	// HourlyQuota is the number of requests that the platform allows an account, or zero if it states none.
	HourlyQuota int
	// ErasesLocalDisks is true if "off" discards the machine's own disks.
	ErasesLocalDisks bool
}

// Parameter describes one parameter of an agent.
type Parameter struct {
	Name string
	// Required is true if it must be set, unless its Alternative is.
	Required bool
	// Alternative is a parameter that cannot be set together with this one.
	Alternative string
	// Needs is a parameter that must be set together with this one.
	Needs string
	// Secret values appear in no output.
	Secret bool
	// NamesMachine is true if another value may mean another machine.
	NamesMachine bool
	// Want describes the value. It completes the sentence "write ...".
	Want string
	// valid is nil if any text will do.
	valid func(string) bool
}

const uuid = `(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`

var (
	ipPort       = Parameter{Name: IPPort, NamesMachine: true, valid: isPort, Want: "a port from 1 to 65535"}
	password     = Parameter{Name: Password, Required: true, Secret: true, Want: "the user's password, in quotes"}
	endpoint     = Parameter{Name: Endpoint, NamesMachine: true, valid: isEndpoint, Want: "the API's URL, beginning with https:// and without credentials"}
	caCert       = Parameter{Name: CACert, valid: matches(`/.+`), Want: "the absolute path of a PEM file, such as /etc/ha-sidecar/power/ca.crt"}
	sslInsecure  = Parameter{Name: SSLInsecure, Alternative: CACert, valid: matches(`(?i)1|true|yes|on`), Want: "true to accept any certificate, or remove it"}
	powerTimeout = Parameter{Name: PowerTimeout, valid: matches(`[1-9][0-9]{0,4}`), Want: "a number of seconds, such as 50"}
)

// Platforms lists the built-in agents.
var Platforms = []Platform{
	{Name: Redfish, Timeout: time.Minute, Parameters: []Parameter{
		{Name: IP, Required: true, NamesMachine: true, valid: isAddress, Want: "the BMC's host name or IP address, without https://"},
		{Name: Username, Required: true, Want: "the name of a user of the BMC"},
		password,
		{Name: SystemsURI, NamesMachine: true, valid: matches(`/redfish/v1/[^\s?#]+`), Want: "a path such as /redfish/v1/Systems/1"},
		ipPort, caCert, sslInsecure, powerTimeout,
	}},
	{Name: Proxmox, Timeout: time.Minute, Parameters: []Parameter{
		{Name: IP, Required: true, NamesMachine: true, valid: isAddressList, Want: `hosts of one Proxmox cluster, in quotes and without https://, such as "pve1.example.com,pve2.example.com"`},
		{Name: Token, Required: true, Alternative: Username, Secret: true, valid: matches(`\S+@[^\s!=]+![^\s=]+=\S+`), Want: `an API token as "USER@REALM!NAME=SECRET"`},
		{Name: Username, Needs: Password, valid: matches(`\S+@[^\s!]+`), Want: "a user with the realm, such as fence@pve; an API token goes into token"},
		{Name: Password, Needs: Username, Secret: true, Want: password.Want},
		{Name: Plug, Required: true, NamesMachine: true, valid: matches(`[1-9][0-9]{2,8}|` + uuid), Want: "the VM's number, such as 100, or its UUID"},
		ipPort, caCert, sslInsecure, powerTimeout,
	}},
	{Name: VSphere, Timeout: time.Minute, Parameters: []Parameter{
		{Name: IP, Required: true, NamesMachine: true, valid: isAddress, Want: "the vCenter's host name or IP address, without https://"},
		{Name: Username, Required: true, Want: "a user such as fence@vsphere.local"},
		password,
		{Name: Plug, Required: true, NamesMachine: true, valid: matches(uuid), Want: "the VM's BIOS UUID, as in the Node's provider ID or system UUID"},
		ipPort, caCert, sslInsecure, powerTimeout,
	}},
	{Name: Hetzner, Timeout: time.Minute, HourlyQuota: 3600, Parameters: []Parameter{
		{Name: Token, Required: true, Secret: true, valid: matches(`[!-~]+`), Want: "an API token of the project, with Read & Write"},
		{Name: Plug, Required: true, NamesMachine: true, valid: matches(`[1-9][0-9]{0,17}`), Want: "the cloud server's ID, which is a number"},
		endpoint, caCert, powerTimeout,
	}},
	// EC2 counts each kind of request apart, and allows two starts a second.
	{Name: AWS, Timeout: 3 * time.Minute, HourlyQuota: 7200, ErasesLocalDisks: true, Parameters: []Parameter{
		{Name: Region, Required: true, NamesMachine: true, valid: matches(`[a-z]+(-[a-z]+)+-[0-9]+`), Want: "a region such as eu-central-1, not a zone"},
		{Name: Plug, Required: true, NamesMachine: true, valid: matches(`i-([0-9a-f]{8}|[0-9a-f]{17})`), Want: "the instance's ID, such as i-0123456789abcdef0"},
		{Name: AccessKey, Needs: SecretKey, Secret: true, Want: "the access key's ID, or neither key to use the pod's IAM role"},
		{Name: SecretKey, Needs: AccessKey, Secret: true, Want: "the secret access key, or neither key to use the pod's IAM role"},
		endpoint, caCert, powerTimeout,
	}},
}

// Lookup returns the platform of that name.
func Lookup(name string) (Platform, bool) {
	if i := slices.IndexFunc(Platforms, func(p Platform) bool { return p.Name == name }); i >= 0 {
		return Platforms[i], true
	}
	return Platform{}, false
}

// Names lists the names of the platforms.
func Names() (names []string) {
	for _, p := range Platforms {
		names = append(names, p.Name)
	}
	return names
}

// Parameter returns the parameter of that name.
func (p Platform) Parameter(name string) (Parameter, bool) {
	if i := slices.IndexFunc(p.Parameters, func(q Parameter) bool { return q.Name == name }); i >= 0 {
		return p.Parameters[i], true
	}
	return Parameter{}, false
}
