package main

import "testing"

func TestEtcdListensForPeersOnlyIfItHasAny(t *testing.T) {
	alone, err := etcdConfig(nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(alone.ListenPeerUrls) != 0 {
		t.Errorf("the only member listens at %v", alone.ListenPeerUrls)
	}

	const own = "http://10.77.0.11:2380"
	const members = "a=" + own + ",b=http://10.77.0.12:2380"
	member, err := etcdConfig([]string{"--name=a", "--listen-peer-urls=" + own, "--initial-advertise-peer-urls=" + own, "--initial-cluster=" + members})
	if err != nil {
		t.Fatal(err)
	}
	if member.ListenPeerUrls[0].String() != own || member.AdvertisePeerUrls[0].String() != own || member.InitialCluster != members {
		t.Errorf("the member listens at %v, advertises %v and knows %s", member.ListenPeerUrls, member.AdvertisePeerUrls, member.InitialCluster)
	}
}
