# The name of the driver.
name: ""
# The directory with the volumes, which all nodes share.
stateDir: ""
# true serves block volumes through external-attacher. false is a file server.
attachRequired: true
# Replicas of the controller and its sidecars.
replicas: 2
# The only node that may run them, if any.
node: ""
# true makes an unpublish take access away.
lax: false
# Further flags of external-attacher.
attacherArgs: []
# Variables of external-attacher, as NAME=value.
attacherEnv: []
# The kubelets' directory.
kubeletDir: /var/lib/kubelet
