# What real kubelets need: their root filesystem, their images and their programs.

# The root filesystem of the nodes, and the source of the images' files.
$(BIN)/debian: hack/real.mk
	@rm -rf $@ && ./hack/debian.sh $@ containerd runc containernetworking-plugins util-linux mount coreutils findutils dash busybox-static e2fsprogs xfsprogs postgresql nftables

# The source of the fence agents and of the simulated IPMI controllers. Python cannot save compiled modules in a
# read-only container, and an image keeps no times to check them by.
$(BIN)/debian-ipmi: hack/real.mk
	@rm -rf $@ && ./hack/debian.sh $@ dash busybox-static fence-agents inetutils-telnet ipmitool openipmi
	@chroot $@ python3 -m compileall -qq --invalidation-mode=unchecked-hash $(AGENT_PYTHON) || { rm -rf $@; exit 1; }

AGENT_PYTHON = /usr/share/fence/fencing.py $$(cd $(BIN)/debian-ipmi && printf '/%s ' usr/lib/python3.* usr/lib/python3/dist-packages/{pexpect,ptyprocess})

IMAGES := $(BIN)/images
# mkimage writes the target, which is the image localhost/NAME:dev.
mkimage = mkdir -p $(IMAGES) && $(BIN)/mkimage --root=$(BIN)/debian --out=$@ --name=localhost/$(basename $(@F)):dev
MKIMAGE := $(BIN)/debian $(BIN)/mkimage

.PHONY: images
images: $(addprefix $(IMAGES)/,ha-sidecar.tar simdriver.tar busybox.tar postgres.tar)

.PHONY: buildah
buildah:
	@command -v buildah >/dev/null || { echo "installing buildah" && apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq buildah >/dev/null; }

# The nodes run the Dockerfile's image. It needs no registry, and vfs works on any filesystem.
# Only ha-sidecar-ordinary has the built-in agents, so that no demo compiles them.
$(IMAGES)/ha-sidecar-ordinary.tar: agents/go.mod
$(IMAGES)/ha-sidecar.tar $(IMAGES)/ha-sidecar-ordinary.tar: $(IMAGES)/%.tar: $(GOSRC) Dockerfile .dockerignore hack/image.sh | buildah
	@echo "building $@" && mkdir -p $(IMAGES) && rm -f $@
	@GO=$(GO) VERSION='$(VERSION)' ENGINE='buildah --storage-driver=vfs' BUILDER=host PLATFORM= PUSH= BUILT_IN_AGENTS=$(if $(filter %-ordinary,$*),true,false) \
		IMAGE=docker-archive:$@:localhost/$*:dev ./hack/image.sh ha-sidecar --quiet >/dev/null

$(IMAGES)/simdriver.tar: $(BIN)/simdriver $(MKIMAGE)
	@$(mkimage) --entrypoint=simdriver $<=/usr/bin/simdriver /usr/bin/mount /usr/sbin/{blkid,e2fsck,mkfs.ext4,mkfs.xfs,resize2fs,xfs_growfs} /etc/mke2fs.conf

$(IMAGES)/busybox.tar: $(MKIMAGE)
	@$(mkimage) --name=localhost/pause:dev --cmd=sleep,inf

# SIGINT is PostgreSQL's fast shutdown, as in its official image.
$(IMAGES)/postgres.tar: $(MKIMAGE)
	@$(mkimage) --stop-signal=SIGINT /usr/share/zoneinfo/UTC /usr/share/postgresql \
		'/usr/lib/postgresql/*/'{bin/{initdb,postgres},lib/{amcheck,dict_snowball,plpgsql}.so}

$(IMAGES)/csi-provisioner.tar $(IMAGES)/csi-attacher.tar: $(IMAGES)/%.tar: $(BIN)/% $(MKIMAGE)
	@$(mkimage) --entrypoint=$* $<=/usr/bin/$*

# CloudNativePG's operator. The same program manages each instance.
$(BIN)/cnpg-manager: $(addprefix test/bench/peers/cnpg/,go.mod go.sum)
	@cd $(<D) && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -ldflags '-s -w' -o ../../../../$@ tool

# The layout is that of the upstream image. The operator refuses an instance whose architecture has no file in /operator.
$(IMAGES)/cnpg.tar: $(BIN)/cnpg-manager $(MKIMAGE)
	@manager=/operator/manager_$$($(GO) env GOARCH) && $(mkimage) --link=/manager=$$manager $<=$$manager

# The operator reads PostgreSQL's version from the tag.
$(IMAGES)/cnpg-postgres.tar: $(MKIMAGE)
	@version=$$(ls $(BIN)/debian/usr/lib/postgresql) && home=/usr/lib/postgresql/$$version && \
		$(mkimage) --name=localhost/cnpg-postgres:$$version --path=$$home/bin /usr/share/zoneinfo/UTC /usr/share/postgresql \
		$$home/bin/{initdb,pg_basebackup,pg_controldata,pg_ctl,pg_isready,pg_rewind,postgres} $$home/lib/{amcheck,dict_snowball,libpqwalreceiver,plpgsql}.so

$(IMAGES)/ha-sidecar-agents.tar: $(BIN)/ha-sidecar $(BIN)/debian-ipmi $(BIN)/mkimage
	@$(mkimage) --root=$(BIN)/debian-ipmi --entrypoint=/ha-sidecar --link=/usr/bin/telnet=inetutils-telnet $<=/ha-sidecar \
		/usr/sbin/fence_{ipmilan,netio} /usr/bin/{inetutils-telnet,ipmitool,python3} \
		$(AGENT_PYTHON) '/usr/share/fence/__pycache__' '/usr/lib/python3/dist-packages/pycurl*'

$(BIN)/vcenter: agents/test/vcenter/main.go agents/go.mod
	@cd agents && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -o ../$@ ./test/vcenter

# Like kubernetes and newest-kubernetes, with the kubelet and kube-proxy.
.PHONY: kubelet newest-kubelet
kubelet:
	@GO=$(GO) ./hack/kubernetes.sh '$(K8S)' $(NEWEST_K8S) kubelet

newest-kubelet:
	@GO=$(GO) ./hack/kubernetes.sh $(NEWEST_K8S) $(NEWEST_K8S) kubelet

REAL_RIG := $(addprefix $(BIN)/,ha-sidecar kubectl-ha_sidecar localcluster helm simdriver) images
# What a cluster with the vendors' sidecars and the power fence needs besides.
POWER_RIG := $(addprefix $(IMAGES)/,csi-provisioner.tar csi-attacher.tar ha-sidecar-agents.tar)
CNPG_RIG := $(addprefix $(IMAGES)/,csi-provisioner.tar csi-attacher.tar cnpg.tar cnpg-postgres.tar)
# The slow proofs have this build tag too.
REAL_TAG := $(TAG),real

ifeq ($(SCENARIO),real)
demo: kubelet $(REAL_RIG)
else ifeq ($(SCENARIO),pulled-cord)
demo: kubelet $(REAL_RIG) $(IMAGES)/csi-provisioner.tar $(IMAGES)/csi-attacher.tar
endif
