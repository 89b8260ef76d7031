import laravel from "laravel-vite-plugin"

export default { plugins: [laravel(["resources/app.js"])] }
