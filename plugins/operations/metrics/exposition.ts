/**
 * The Prometheus text format, version 0.0.4.
 *
 * A family has a HELP line, a TYPE line and one line for each sample. A histogram has one line for
 * each bucket, plus its sum and count. Backslashes and line feeds are escaped, and so are quotes in
 * label values. The format is implemented here, and tested against prom-client, because
 * `deno compile` overflows its stack on a dependency of prom-client (Deno 2.9).
 */
import {
  type HistogramValue,
  type MetricFamily,
  type MetricSample,
  type MetricsSource,
  textOf,
} from "../../../core/mod.ts";

/** The media type of {@linkcode renderText}'s text. */
export const textType = "text/plain; version=0.0.4; charset=utf-8";

type Labels = Readonly<Record<string, string>>;

/** Renders metric families. Their names and label names must already be valid. */
export function renderText(families: readonly ReadyFamily[]): string {
  return families.map((family) => `${linesOf(family).join("\n")}\n`).join("\n");
}

function linesOf({ name, help, type, samples }: ReadyFamily): string[] {
  const lines = [`# HELP ${name} ${escaped(help)}`, `# TYPE ${name} ${type}`];
  const add = (suffix: string, labels: Labels, value: number) =>
    lines.push(`${name}${suffix}${labelText(labels)} ${numberText(value)}`);
  for (const { labels, value } of samples) {
    if (typeof value === "number") {
      add("", labels, value);
      continue;
    }
    const { bounds, cumulative, count, sum } = value;
    for (const [at, bound] of bounds.entries()) {
      add("_bucket", { ...labels, le: numberText(bound) }, cumulative[at]!);
    }
    add("_bucket", { ...labels, le: "+Inf" }, count);
    add("_sum", labels, sum);
    add("_count", labels, count);
  }
  return lines;
}

function labelText(labels: Labels): string {
  const pairs = Object.entries(labels).map(([name, value]) =>
    `${name}="${escaped(value).replaceAll('"', '\\"')}"`
  );
  return pairs.length === 0 ? "" : `{${pairs.join()}}`;
}

function escaped(text: string): string {
  return text.replaceAll("\\", "\\\\").replaceAll("\n", "\\n");
}

/** Formats a number, with `+Inf` and `-Inf` for the infinities. */
function numberText(value: number): string {
  if (value === Infinity) return "+Inf";
  return value === -Infinity ? "-Inf" : String(value);
}

// Conversion of plugins' contributions to metric families.
//
// Each value of a category becomes a family `mycnet_<category>_<name>`, with `_total` for counters
// and seconds in place of milliseconds. Labelled families pass through, and samples with equal
// labels are summed. Anything that Prometheus would reject (an invalid name, NaN, one name with two
// types) is dropped and reported to `skipped`, so that one bad contribution cannot fail the whole
// scrape.

/** A family whose samples have been read, validated and summed. */
export interface ReadyFamily {
  readonly name: string;
  readonly help: string;
  readonly type: MetricFamily["type"];
  readonly samples: readonly MetricSample[];
}

/** Called with each dropped metric and the reason. */
export type SkipListener = (metric: string, why: string) => void;

const metricName = /^[a-zA-Z_:][a-zA-Z0-9_:]*$/;

const labelName = /^[a-zA-Z_][a-zA-Z0-9_]*$/;

/**
 * Returns the metric name for a category's value, and the factor that converts it to base units.
 */
export function categoryName(
  category: string,
  name: string,
  gauge: boolean,
): { readonly name: string; readonly scale: number } {
  const inMs = name.endsWith("_ms");
  const words = `mycnet_${category}_${inMs ? `${name.slice(0, -3)}_seconds` : name}`;
  const clean = words.replaceAll(/[^a-zA-Z0-9_]/g, "_");
  return { name: gauge ? clean : `${clean}_total`, scale: inMs ? 0.001 : 1 };
}

/** Converts the values contributed by category to metric families. */
export function categoryFamilies(
  sources: Iterable<MetricsSource>,
  node_id: string,
  skipped: SkipListener,
): MetricFamily[] {
  const families: MetricFamily[] = [];
  for (const source of sources) {
    const { category, gauges = [] } = source;
    const values = tryRead(() => source.read(), `category ${category}`, skipped);
    for (const [key, value] of Object.entries(values ?? {})) {
      const gauge = gauges.includes(key);
      const { name, scale } = categoryName(category, key, gauge);
      families.push({
        name,
        help: `${key.replaceAll("_", " ")} (${category}).`,
        type: gauge ? "gauge" : "counter",
        read: () => [{ labels: { node_id }, value: value * scale }],
      });
    }
  }
  return families;
}

/** Reads families, and sums the samples that have the same name and labels. */
export function collect(families: Iterable<MetricFamily>, skipped: SkipListener): ReadyFamily[] {
  const all = new Map<string, { first: MetricFamily; samples: Map<string, MetricSample> }>();
  for (const family of families) {
    const { name, type } = family;
    if (!metricName.test(name)) {
      skipped(name, "the name may contain only letters, digits and _");
      continue;
    }
    const known = all.get(name) ?? { first: family, samples: new Map() };
    if (known.first.type !== type) {
      skipped(name, `it is registered as both ${known.first.type} and ${type}`);
      continue;
    }
    all.set(name, known);
    for (const sample of tryRead(() => [...family.read()], name, skipped) ?? []) {
      add(known.samples, sample, type, (why) => skipped(name, why));
    }
  }
  return Array.from(all.values(), ({ first: { name, help, type }, samples }) => ({
    name,
    help,
    type,
    samples: [...samples.values()],
  }));
}

function add(
  samples: Map<string, MetricSample>,
  sample: MetricSample,
  type: MetricFamily["type"],
  skipped: (why: string) => void,
): void {
  const labels = Object.entries(sample.labels).toSorted(([a], [b]) => a < b ? -1 : 1);
  const bad = labels.find(([label]) => !labelName.test(label) || label === "le");
  if (bad !== undefined) return skipped(`invalid label name ${JSON.stringify(bad[0])}`);
  if ((typeof sample.value === "number") === (type === "histogram")) {
    return skipped(`a ${type} cannot have a value of type ${typeof sample.value}`);
  }
  if (typeof sample.value === "number" && Number.isNaN(sample.value)) {
    return skipped("a value is NaN");
  }
  const key = JSON.stringify(labels);
  const before = samples.get(key);
  const value = before === undefined ? sample.value : sum(before.value, sample.value);
  if (value === undefined) {
    return skipped("two histograms with the same labels have different buckets");
  }
  samples.set(key, { labels: sample.labels, value });
}

function sum(
  a: MetricSample["value"],
  b: MetricSample["value"],
): MetricSample["value"] | undefined {
  if (typeof a === "number" || typeof b === "number") return Number(a) + Number(b);
  if (a.bounds.join() !== b.bounds.join()) return undefined;
  const both: HistogramValue = {
    bounds: a.bounds,
    cumulative: a.cumulative.map((count, at) => count + b.cumulative[at]!),
    count: a.count + b.count,
    sum: a.sum + b.sum,
  };
  return both;
}

function tryRead<T>(read: () => T, metric: string, skipped: SkipListener): T | undefined {
  try {
    return read();
  } catch (error) {
    skipped(metric, `reading it failed: ${textOf(error)}`);
    return undefined;
  }
}
