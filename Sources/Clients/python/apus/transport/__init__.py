"""HTTP requests to the nodes, with failover between them."""
