<?php
require __DIR__ . '/../vendor/autoload.php';

echo (new Parsedown())->text('# Hello from PHP ' . PHP_VERSION), "\n";
