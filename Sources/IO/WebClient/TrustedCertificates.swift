import ApusCCurl
import ApusEventLoop

/// The path of the system's CA bundle, if the bundle is not at libcurl's default path. Nil otherwise.
private let relocatedBundle: String? = curl_version_info(CURLVERSION_SEVENTH).pointee.cainfo.flatMap {
    SystemCertificates.fallbackBundlePath(replacing: String(cString: $0))
}

/// Makes a transfer trust the CA certificates in `caFilePath`, or the system's certificates if the path is nil.
func trustCertificates(in caFilePath: String?, for curlHandle: UnsafeMutableRawPointer) {
    if let bundle = caFilePath ?? relocatedBundle { apus_curl_set_text(curlHandle, CURLOPT_CAINFO, bundle) }
    // Disable libcurl's built-in certificate directory (/etc/ssl/certs on Debian), so that only the given file is
    // trusted.
    if caFilePath != nil { apus_curl_set_text(curlHandle, CURLOPT_CAPATH, nil) }
}
