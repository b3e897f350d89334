// Package telemetry sends traces to an OpenTelemetry collector.
package telemetry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
	"k8s.io/klog/v2"
)

// The standard variables that name an OTLP collector. The exporter also reads those for headers and
// certificates.
const (
	EnvEndpoint       = "OTEL_EXPORTER_OTLP_ENDPOINT"
	EnvTracesEndpoint = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
)

// Tracing returns a provider that exports asynchronously over OTLP/gRPC, and a shutdown function that
// flushes it. If the environment names no collector, nothing is recorded. An unreachable collector only
// loses traces.
func Tracing(ctx context.Context, service, version string) (trace.TracerProvider, func(context.Context) error, error) {
	endpoint := cmp.Or(os.Getenv(EnvTracesEndpoint), os.Getenv(EnvEndpoint))
	if endpoint == "" {
		return noop.NewTracerProvider(), func(context.Context) error { return nil }, nil
	}
	exporter, err := otlptracegrpc.New(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("preparing the export of traces to %s: %w", endpoint, err)
	}
	// The attributes' names are those of OpenTelemetry's semantic conventions.
	attributes, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", service), attribute.String("service.version", version),
	), resource.WithFromEnv())
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("reading the OTEL_ variables: %w", err), exporter.Shutdown(ctx))
	}
	klog.FromContext(ctx).Info("Exporting traces", "endpoint", endpoint)
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(attributes))
	return provider, func(ctx context.Context) error {
		// If ctx ends first, the provider does not close its exporter.
		return errors.Join(provider.Shutdown(ctx), exporter.Shutdown(ctx))
	}, nil
}
