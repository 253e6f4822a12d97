/** "Did you mean" suggestions for mistyped names. */

/** Longer names are truncated, which bounds the cost of a comparison. */
const maxNameLength = 64;

/** An abbreviation of at least this many letters counts as one edit. */
const minPrefixLength = 3;

/**
 * Returns the candidate closest to `name`, or undefined if none is close. Case and the separators
 * `_` and `-` are ignored, so `bind_address` matches `bindAddress`. It also allows about one edit
 * per three letters (insertion, deletion, substitution or transposition), and abbreviations of
 * three letters or more.
 */
export function nearest(name: string, candidates: Iterable<string>): string | undefined {
  const wanted = plain(name);
  let best: string | undefined;
  let bestDistance = Math.max(1, Math.floor(wanted.length / 3)) + 1;
  for (const candidate of candidates) {
    const known = plain(candidate);
    const short = wanted.length >= minPrefixLength && known.startsWith(wanted) && known !== wanted;
    const distance = short ? 1 : editDistance(wanted, known);
    if (distance < bestDistance) {
      best = candidate;
      bestDistance = distance;
    }
  }
  return best;
}

/** Returns `, did you mean "x"?` if a candidate is close, otherwise the empty string. */
export function didYouMean(name: string, candidates: Iterable<string>): string {
  const found = nearest(name, candidates);
  return found === undefined ? "" : `, did you mean "${found}"?`;
}

function plain(name: string): string {
  return name.slice(0, maxNameLength).toLowerCase().replaceAll(/[_-]/g, "");
}

/** Optimal string alignment distance (Damerau, 1964, each substring edited once). */
function editDistance(a: string, b: string): number {
  let before: number[] = [];
  let previous = Array.from({ length: b.length + 1 }, (_, j) => j);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const substitution = previous[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1);
      let least = Math.min(previous[j]! + 1, row[j - 1]! + 1, substitution);
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]) {
        least = Math.min(least, before[j - 2]! + 1);
      }
      row.push(least);
    }
    before = previous;
    previous = row;
  }
  return previous[b.length]!;
}
