import react from "@vitejs/plugin-react";
import { defineConfig } from "vite";
import { compression } from "vite-plugin-compression2";
import { clusterProxy } from "./dev-proxy.ts";

export default defineConfig({
  // The controller serves NAME.gz in place of NAME.
  plugins: [react(), compression({ algorithms: ["gzip"], include: /assets\/.*\.(js|css|svg)$/ })],
  // The controller serves only index.html and assets/.
  publicDir: false,
  // Without CORS, the pages of other local programs cannot read what the proxy returns.
  server: { cors: false, proxy: clusterProxy(process.env) },
  build: {
    chunkSizeWarningLimit: 600,
    // One file for the first load compresses better than dozens of shared chunks.
    rolldownOptions: {
      output: {
        codeSplitting: {
          groups: [
            { name: "main", tags: ["$initial"] },
            // The list of apps fetches these for an administrator. Each group also takes the modules that it imports.
            { name: "forms", test: /src\/ui\/(Action|Table)\.tsx/ },
            { name: "checklist", test: /src\/cluster\/setup\/Checklist\.tsx/ },
          ],
        },
      },
    },
  },
});
