# Builds a release for each tag such as v0.1.0, and attaches its files.
release:
  image: rust:1
  rules:
    - if: $CI_COMMIT_TAG =~ /^v/
  variables:
    TRIBUNAL_REPOSITORY: $CI_PROJECT_URL
    PROJECT: $CI_API_V4_URL/projects/$CI_PROJECT_ID
  script:
    - apt-get update
    - apt-get install --yes --no-install-recommends bubblewrap gcc-aarch64-linux-gnu libc6-dev-arm64-cross python3-venv qemu-user-static
    - rustup target add aarch64-unknown-linux-gnu
    - .ci/release aarch64
    - |
      api() { curl --fail --silent --show-error --header "JOB-TOKEN: $CI_JOB_TOKEN" "$@"; }
      api --data "tag_name=$CI_COMMIT_TAG" "$PROJECT/releases"
      for file in dist/*; do
          name=${file##*/}
          url=$PROJECT/packages/generic/tribunal/${CI_COMMIT_TAG#v}/$name
          api --upload-file "$file" "$url"
          api --data "name=$name" --data "url=$url" --data "direct_asset_path=/$name" "$PROJECT/releases/$CI_COMMIT_TAG/assets/links"
      done
