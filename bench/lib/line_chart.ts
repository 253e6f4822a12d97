/** Draws lines in an SVG image. */

/** An axis reaches from its first tick to its last. */
export interface Axis {
  readonly title: string;
  readonly ticks: readonly number[];
  readonly isLogarithmic?: boolean;
}

/** A point. One with a label gets a dot. */
export interface Point {
  readonly x: number;
  readonly y: number;
  readonly label?: string;
}

const plot = { left: 76, right: 690, top: 44, bottom: 330 };
const colours = ["#0072b2", "#d55e00", "#009e73"];

/** Returns round ticks from 0 to at least `most`. */
export function ticksUpTo(most: number): number[] {
  const unit = 10 ** Math.floor(Math.log10(most / 6));
  const step = unit * [1, 2, 5, 10].find((it) => 6 * it * unit >= most)!;
  return Array.from({ length: Math.ceil(most / step) + 1 }, (_, at) => at * step);
}

function scaleOf(
  { ticks, isLogarithmic }: Axis,
  from: number,
  to: number,
): (value: number) => number {
  const place = isLogarithmic ? Math.log10 : Number;
  const low = place(ticks[0]);
  const high = place(ticks.at(-1)!);
  return (value) => Math.round(from + (to - from) * (place(value) - low) / (high - low));
}

function text(x: number, y: number, content: string | number, attributes = ""): string {
  return `<text x="${x}" y="${y}" ${attributes}>${content.toLocaleString("en")}</text>`;
}

/** Returns the image. @param lines by their names in the legend. */
export function lineChart(
  xAxis: Axis,
  yAxis: Axis,
  lines: Readonly<Record<string, readonly Point[]>>,
): string {
  const x = scaleOf(xAxis, plot.left, plot.right);
  const y = scaleOf(yAxis, plot.bottom, plot.top);
  const drawn = Object.entries(lines).flatMap(([name, points], at) => [
    `<g fill="${colours[at]}">`,
    text(plot.left + 100 + 210 * at, 24, `— ${name}`, 'font-weight="bold"'),
    `<path d="M${points.map((it) => `${x(it.x)} ${y(it.y)}`)}" fill="none" stroke="${
      colours[at]
    }" stroke-width="2"/>`,
    ...points.filter((it) => it.label).flatMap((it) => [
      `<circle cx="${x(it.x)}" cy="${y(it.y)}" r="3"/>`,
      text(x(it.x) - 12, y(it.y) - 6, it.label!),
    ]),
    "</g>",
  ]);
  return [
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 384" font-family="sans-serif" font-size="12" text-anchor="middle">',
    '<rect width="720" height="384" fill="white"/>',
    ...yAxis.ticks.map((it) => `<path d="M${plot.left} ${y(it)}H${plot.right}" stroke="#ddd"/>`),
    ...yAxis.ticks.map((it) => text(plot.left - 6, y(it) + 4, it, 'text-anchor="end"')),
    ...xAxis.ticks.map((it) => text(x(it), plot.bottom + 18, it)),
    text((plot.left + plot.right) / 2, plot.bottom + 42, xAxis.title),
    text(-(plot.top + plot.bottom) / 2, 18, yAxis.title, 'transform="rotate(-90)"'),
    ...drawn,
    "</svg>\n",
  ].join("\n");
}
