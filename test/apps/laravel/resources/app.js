console.log("built by Vite")
