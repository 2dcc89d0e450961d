import Glibc

/// Returns whether `host` is a literal IPv4 or IPv6 address.
public func isNumericHost(_ host: String) -> Bool {
    var buffer = in6_addr()
    return inet_pton(AF_INET, host, &buffer) == 1 || inet_pton(AF_INET6, host, &buffer) == 1
}
