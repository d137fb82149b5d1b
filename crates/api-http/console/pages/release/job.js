// Runs backtests and reports. The server runs one at a time, so a job waits for its turn.

import { Failure, runJob } from "../../lib/http.js";
import { useEffect, useState } from "../../vendor/preact.js";

export async function runWhenIdle(url, body, signal, onProgress) {
  for (;;) {
    try {
      return await runJob(url, body, signal, onProgress);
    } catch (failure) {
      if (failure.code !== "busy" || signal.aborted) throw failure;
      onProgress({ progress: "waiting for another job", done: 0, of: null });
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}

/**
 * Runs `work(signal, onProgress)` for the current `inputs`, at once if `isAutomatic` or else after `run()`.
 * The returned state never belongs to other inputs.
 */
export function useAnalysis(work, inputs, isAutomatic) {
  const [request, setRequest] = useState({ attempt: 0 });
  const [state, setState] = useState({});
  const inputKey = JSON.stringify(inputs);
  const isWanted = Boolean(work) && request.stopped !== inputKey && (isAutomatic || request.attempt > 0);
  const key = isWanted && `${request.attempt} ${inputKey}`;
  useEffect(() => {
    setState({});
    if (!key) return undefined;
    const controller = new AbortController();
    const update = (changes) => controller.signal.aborted || setState({ key, ...changes });
    work(controller.signal, (progress) => update({ progress })).then(
      (result) => update({ result }),
      (error) => {
        update({ error });
        if (!(error instanceof Failure) && !controller.signal.aborted) throw error;
      },
    );
    return () => controller.abort();
  }, [key]);
  const { result, error, progress } = state.key === key ? state : {};
  return {
    result,
    error,
    progress,
    isRunning: isWanted && !result && !error,
    run: () => setRequest({ attempt: request.attempt + 1 }),
    stop: () => setRequest({ ...request, stopped: inputKey }),
  };
}
