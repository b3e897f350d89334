# Where the nodes have Ceph's root filesystem.
root: ""
# The patches of deploy/recipes/rook-cluster are values of this chart, and fill this in.
spec: {}
