<?php
$app = require __DIR__ . "/../bootstrap/app.php";
$app["router"]->get("/", function () {
    $script = parse_url(app(Illuminate\Foundation\Vite::class)->asset("resources/app.js"), PHP_URL_PATH);
    return decrypt(encrypt("Hello from Laravel")) . ", session " . env("SESSION_DRIVER", "database") . ", $script";
});
$app->make(Illuminate\Foundation\Http\Kernel::class)->handle(Illuminate\Http\Request::capture())->send();
