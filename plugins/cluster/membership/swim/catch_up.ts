/**
 * Asks for a few extra push/pulls after many members have joined.
 *
 * When many nodes start at once, some broadcasts end before every newcomer is known as a target. The
 * periodic push/pull would fill the gaps, but in a large cluster only after minutes.
 */
import { type Host, LazyTimer, memberEvent, slowdownOf } from "../../../../core/mod.ts";

/** This many joins, none further apart than the pause, are a burst. */
const burstJoins = 16;
/** A burst ends after a pause of this long to twice as long, in ms. */
const pauseMs = 2000;
/** Push/pulls after a burst, at doubling intervals. An early partner may have the same gaps. */
const rounds = 3;

/** Calls `pushPull` after each burst of joins, until disposed. */
export function catchUpAfterJoins(host: Host, pushPull: () => void): Disposable {
  const owned = new DisposableStack();
  let joins = 0;
  let endMs = -Infinity;
  let round = 0;
  const timer: LazyTimer = owned.use(
    new LazyTimer(host, () => {
      if (host.now() < endMs) return timer.by(endMs);
      joins = 0;
      round++;
      if (round < rounds) timer.by(host.now() + 2 ** (round - 1) * nextPauseMs(host));
      pushPull();
    }),
  );
  owned.use(host.on(memberEvent, ({ type }) => {
    if (type !== "joined") return;
    const nowMs = host.now();
    joins = nowMs < endMs ? joins + 1 : 1;
    endMs = nowMs + nextPauseMs(host);
    if (joins < burstJoins) return;
    round = 0;
    timer.by(endMs);
  }));
  return owned;
}

function nextPauseMs(host: Host): number {
  return slowdownOf(host) * pauseMs * (1 + host.random());
}
