import { ofApp, POLL, useApi } from "../api/client";

/** Returns the app's settings for sleep and autoscaling, and the process types that are asleep. */
export function useScaling(app: { id: string }) {
  return useApi("get", "/apps/{app}/scaling", ofApp(app), POLL);
}
