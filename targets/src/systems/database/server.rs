//! A database server at a URL, for the protocols that this build supports.

use tribunal_results::Reason;

#[cfg(feature = "mariadb")]
use crate::systems::mariadb::MySqlLogin;
#[cfg(feature = "postgres")]
use crate::systems::postgres::PostgresLogin;
use crate::systems::sql::SqlConnection;
#[cfg(any(feature = "mariadb", feature = "postgres"))]
use crate::systems::sql::url::read_env_variable;

pub(super) enum SqlServer {
    #[cfg(feature = "postgres")]
    Postgres(PostgresLogin),
    #[cfg(feature = "mariadb")]
    MySql(Box<MySqlLogin>),
}

impl SqlServer {
    #[cfg(feature = "postgres")]
    pub(super) fn from_postgres_url(url: &str) -> Result<Self, Reason> {
        let login = PostgresLogin::from_url(url, &read_env_variable);
        let login = login.map_err(|text| Reason::new("wrong-address", text))?;
        Ok(Self::Postgres(login))
    }

    #[cfg(not(feature = "postgres"))]
    pub(super) fn from_postgres_url(_: &str) -> Result<Self, Reason> {
        let text = "Tribunal was built without the feature `postgres`";
        Err(Reason::new("not-supported", text))
    }

    #[cfg(feature = "mariadb")]
    pub(super) fn from_mysql_url(url: &str) -> Result<Self, Reason> {
        let login = MySqlLogin::from_url(url, &read_env_variable);
        let login = login.map_err(|text| Reason::new("wrong-address", text))?;
        Ok(Self::MySql(Box::new(login)))
    }

    #[cfg(not(feature = "mariadb"))]
    pub(super) fn from_mysql_url(_: &str) -> Result<Self, Reason> {
        let text = "Tribunal was built without the feature `mariadb`";
        Err(Reason::new("not-supported", text))
    }

    pub(super) async fn connect(&self) -> Result<Box<dyn SqlConnection>, Reason> {
        #[cfg(any(feature = "mariadb", feature = "postgres"))]
        let failed = |text: String| Reason::new("no-connection", text);
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref login) => Ok(Box::new(login.connect().await.map_err(failed)?)),
            #[cfg(feature = "mariadb")]
            Self::MySql(ref login) => Ok(Box::new(login.connect().await.map_err(failed)?)),
        }
    }
}
