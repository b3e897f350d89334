package capacity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
)

// unsupportedInterval is the time between checks of the CSIDriver.
const unsupportedInterval = time.Minute

// unsupported is the controller for a driver without GET_CAPACITY.
type unsupported struct {
	driver   string
	client   kubernetes.Interface
	recorder record.EventRecorder
	clock    clock.WithTicker
	timeout  time.Duration
}

// NewUnsupported returns a Controller for a driver without GET_CAPACITY. It publishes nothing, and only warns
// if the CSIDriver makes the scheduler wait for capacity.
func NewUnsupported(cfg Config, recorder record.EventRecorder) (*Controller, error) {
	if cfg.DriverName == "" || cfg.Client == nil || recorder == nil {
		return nil, errors.New("capacity config: the DriverName, Client and recorder must be set")
	}

	u := &unsupported{driver: cfg.DriverName, client: cfg.Client, recorder: recorder, clock: cfg.Clock, timeout: cmp.Or(cfg.Timeout, DefaultTimeout)}
	if u.clock == nil {
		u.clock = clock.RealClock{}
	}
	return &Controller{unsupported: u}, nil
}

// run checks the CSIDriver until ctx ends.
func (u *unsupported) run(ctx context.Context) error {
	ticker := u.clock.NewTicker(unsupportedInterval)
	defer ticker.Stop()
	var reported events.Dedup[string, types.UID]
	for {
		driver, err := u.waitsForCapacity(ctx)
		switch {
		case err != nil:
			klog.FromContext(ctx).V(2).Info("Cannot check whether the scheduler waits for free capacity", "reason", err.Error())
		case driver == nil:
			reported.Forget(u.driver)
		default:
			due := reported.Due(u.driver, driver.UID, u.clock.Now())
			if due {
				u.report(ctx, driver)
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C():
		}
	}
}

// waitsForCapacity returns the CSIDriver if it has storageCapacity set, and otherwise nil.
func (u *unsupported) waitsForCapacity(ctx context.Context) (*storagev1.CSIDriver, error) {
	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	driver, err := u.client.StorageV1().CSIDrivers().Get(ctx, u.driver, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading CSIDriver %s: %w", u.driver, err)
	}

	if !ptr.Deref(driver.Spec.StorageCapacity, false) {
		return nil, nil
	}
	return driver, nil
}

func (u *unsupported) report(ctx context.Context, driver *storagev1.CSIDriver) {
	message := fmt.Sprintf("CSIDriver %s has storageCapacity: true, but the driver cannot report its capacity (no GET_CAPACITY): the scheduler starts no pod with a new volume of a StorageClass with WaitForFirstConsumer. "+
		`Set it to false: kubectl patch csidriver %[1]s --type=merge -p '{"spec":{"storageCapacity":false}}'`, driver.Name)
	klog.FromContext(ctx).Error(nil, message)
	u.recorder.Event(&v1.ObjectReference{
		APIVersion: storagev1.SchemeGroupVersion.String(), Kind: "CSIDriver", Name: driver.Name, UID: driver.UID,
	}, v1.EventTypeWarning, ReasonUnsupported, message)
}
