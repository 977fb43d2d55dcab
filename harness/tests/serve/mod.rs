//! Runs are browsed: through the real binary, by a client over TCP and in a headless Chromium.

mod browser;
mod commands;
mod pages;
mod project;
mod site;
mod story;
