"""Notifications to real servers, and to mocks of hosted services."""
