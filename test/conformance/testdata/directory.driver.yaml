# Directory volumes, bound at once, in one zone.
StorageClass: {FromFile: directory.class.yaml}
DriverInfo:
  Name: sim.csi.ha-sidecar.io
  TestTags: ["[directory]"]
  SupportedSizeRange: {Min: 320Mi}
  MaxFileSize: 104857600
  Capabilities:
    capReadOnlyMany: true
    exec: true
    fsGroup: true
    multiplePVsSameID: true
    multipods: true
    persistence: true
    pvcDataSource: true
    readWriteOncePod: true
    RWX: true
