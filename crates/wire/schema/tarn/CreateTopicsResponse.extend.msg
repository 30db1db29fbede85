extend CreateTopicsResponse
versions 2-8
legacy-from 0
