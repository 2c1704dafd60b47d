"""The web console: pages for the people who approve jobs at a site, and for those who follow them at the hub."""
